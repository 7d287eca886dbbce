//! Writes accounts as Parquet, which stores each column by itself.
//!
//! Rows are collected until they fill a row group. So the memory for an export does not depend on
//! the number of accounts, and the file can be a pipe.

use std::sync::Arc;

use holdfast_wire::v1;
use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as PhysicalType};
use parquet::data_type::{BoolType, ByteArray, ByteArrayType, DoubleType, Int64Type};
use parquet::errors::Result;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedColumnWriter, SerializedFileWriter};
use parquet::schema::types::{Type, TypePtr};
use v1::attribute::Value;

use super::columns::Columns;
use crate::table::Column;

/// A row group ends when its values take this much memory, in bytes.
const ROW_GROUP_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The memory for one value's definition and repetition levels, in bytes.
const DEF_REP_LEVEL_BYTES_PER_VALUE: usize = 4;

/// A Parquet file that is being written.
pub(super) struct Parquet {
    pub(super) columns: Columns,
    writer: SerializedFileWriter<Vec<u8>>,
    /// The current row group, by column.
    group: Vec<ColumnBuffer>,
    group_bytes: usize,
}

/// The values of a column in the current row group.
struct ColumnBuffer {
    values: ColumnValues,
    is_list: bool,
    /// Parquet's definition levels. 0: no value. 1: a value or an empty list. 2: a text in a list.
    definition_levels: Vec<i16>,
    /// Parquet's repetition levels. 0: the first entry of a row. 1: another text in the same list.
    repetition_levels: Vec<i16>,
}

enum ColumnValues {
    Bytes(Vec<ByteArray>),
    Int64(Vec<i64>),
    Double(Vec<f64>),
    Bool(Vec<bool>),
}

impl Parquet {
    pub(super) fn new(columns: Columns) -> Result<Self> {
        let fields = columns.columns.iter().map(column_schema).collect::<Result<_>>()?;
        let schema = Type::group_type_builder("accounts").with_fields(fields).build()?;
        let properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .build();
        Ok(Parquet {
            writer: SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties))?,
            group: columns.columns.iter().map(ColumnBuffer::new).collect(),
            group_bytes: 0,
            columns,
        })
    }

    /// Adds accounts. Returns the next part of the file, which is empty until a row group is full.
    pub(super) fn add(&mut self, accounts: &[v1::Account]) -> Result<Vec<u8>> {
        for account in accounts {
            for (buffer, value) in self.group.iter_mut().zip(self.columns.row_values(account)) {
                self.group_bytes += DEF_REP_LEVEL_BYTES_PER_VALUE + value.as_ref().map_or(0, estimate_bytes);
                buffer.add(value);
            }
            if self.group_bytes >= ROW_GROUP_BYTES_MAX {
                self.write_row_group()?;
            }
        }
        Ok(std::mem::take(self.writer.inner_mut()))
    }

    /// Ends the file, and returns its remaining bytes.
    pub(super) fn finish(&mut self) -> Result<Vec<u8>> {
        if self.group_bytes > 0 {
            self.write_row_group()?;
        }
        self.writer.finish()?;
        Ok(std::mem::take(self.writer.inner_mut()))
    }

    fn write_row_group(&mut self) -> Result<()> {
        let mut group = self.writer.next_row_group()?;
        for (buffer, column) in self.group.iter_mut().zip(&self.columns.columns) {
            if let Some(mut writer) = group.next_column()? {
                buffer.write(&mut writer)?;
                writer.close()?;
            }
            *buffer = ColumnBuffer::new(column);
        }
        group.close()?;
        self.group_bytes = 0;
        self.writer.flush()?;
        Ok(())
    }
}

/// Approximate memory for a value, in bytes.
fn estimate_bytes(value: &Value) -> usize {
    let bytes = |length: usize| size_of::<ByteArray>() + length;
    match value {
        Value::StringValue(text) => bytes(text.len()),
        Value::BytesValue(value) => bytes(value.len()),
        Value::StringListValue(list) => list.values.iter().map(|text| bytes(text.len())).sum(),
        Value::Int64Value(_) | Value::DoubleValue(_) | Value::BoolValue(_) | Value::TimestampValue(_) => 8,
    }
}

/// The Parquet schema of a column. Its name has no `:TYPE` suffix, because the file states the
/// type.
fn column_schema(column: &Column) -> Result<TypePtr> {
    let (stored_as, meaning) = match column.value_type() {
        "int64" => (PhysicalType::INT64, None),
        "double" => (PhysicalType::DOUBLE, None),
        "bool" => (PhysicalType::BOOLEAN, None),
        "bytes" => (PhysicalType::BYTE_ARRAY, None),
        "timestamp" => (
            PhysicalType::INT64,
            Some(LogicalType::timestamp(true, TimeUnit::MICROS)),
        ),
        _ => (PhysicalType::BYTE_ARRAY, Some(LogicalType::String)),
    };
    let name = column.field();
    if column.value_type() != "string_list" {
        let value = Type::primitive_type_builder(&name, stored_as).with_logical_type(meaning);
        return Ok(Arc::new(value.build()?));
    }
    // Parquet prescribes three nested levels for a list, and the names of the two inner ones.
    let text = Type::primitive_type_builder("element", stored_as)
        .with_logical_type(meaning)
        .with_repetition(Repetition::REQUIRED);
    let texts = Type::group_type_builder("list")
        .with_repetition(Repetition::REPEATED)
        .with_fields(vec![Arc::new(text.build()?)]);
    let list = Type::group_type_builder(&name)
        .with_repetition(Repetition::OPTIONAL)
        .with_logical_type(Some(LogicalType::List))
        .with_fields(vec![Arc::new(texts.build()?)]);
    Ok(Arc::new(list.build()?))
}

impl ColumnBuffer {
    fn new(column: &Column) -> Self {
        ColumnBuffer {
            values: match column.value_type() {
                "int64" | "timestamp" => ColumnValues::Int64(Vec::new()),
                "double" => ColumnValues::Double(Vec::new()),
                "bool" => ColumnValues::Bool(Vec::new()),
                _ => ColumnValues::Bytes(Vec::new()),
            },
            is_list: column.value_type() == "string_list",
            definition_levels: Vec::new(),
            repetition_levels: Vec::new(),
        }
    }

    /// Adds the value of the next row.
    fn add(&mut self, value: Option<Value>) {
        let mut levels = |definition: i16, repetition: i16| {
            self.definition_levels.push(definition);
            self.repetition_levels.push(repetition);
        };
        match (&mut self.values, value) {
            (ColumnValues::Bytes(all), Some(Value::StringListValue(list))) => {
                if list.values.is_empty() {
                    levels(1, 0);
                }
                for (at, text) in list.values.into_iter().enumerate() {
                    levels(2, i16::from(at > 0));
                    all.push(text.into_bytes().into());
                }
            }
            (ColumnValues::Bytes(all), Some(Value::StringValue(text))) => {
                levels(1, 0);
                all.push(text.into_bytes().into());
            }
            (ColumnValues::Bytes(all), Some(Value::BytesValue(bytes))) => {
                levels(1, 0);
                all.push(bytes.into());
            }
            (ColumnValues::Int64(all), Some(Value::Int64Value(number))) => {
                levels(1, 0);
                all.push(number);
            }
            (ColumnValues::Int64(all), Some(Value::TimestampValue(time))) => {
                levels(1, 0);
                all.push(time.seconds * 1_000_000 + i64::from(time.nanos / 1_000));
            }
            (ColumnValues::Double(all), Some(Value::DoubleValue(number))) => {
                levels(1, 0);
                all.push(number);
            }
            (ColumnValues::Bool(all), Some(Value::BoolValue(truth))) => {
                levels(1, 0);
                all.push(truth);
            }
            // The value is null. Values whose type differs from the column's were already dropped.
            _ => levels(0, 0),
        }
    }

    fn write(&self, writer: &mut SerializedColumnWriter<'_>) -> Result<()> {
        let definition = Some(self.definition_levels.as_slice());
        let repetition = self.is_list.then_some(self.repetition_levels.as_slice());
        let written = match &self.values {
            ColumnValues::Bytes(all) => writer
                .typed::<ByteArrayType>()
                .write_batch(all, definition, repetition),
            ColumnValues::Int64(all) => writer
                .typed::<Int64Type>()
                .write_batch(all, definition, repetition),
            ColumnValues::Double(all) => writer
                .typed::<DoubleType>()
                .write_batch(all, definition, repetition),
            ColumnValues::Bool(all) => writer
                .typed::<BoolType>()
                .write_batch(all, definition, repetition),
        };
        written?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write;

    use parquet::file::reader::{FileReader, SerializedFileReader};
    use parquet::record::Field;

    use super::super::columns::tests::{account, columns};
    use super::*;

    fn reader(file: &[u8]) -> SerializedFileReader<File> {
        let mut stored = tempfile::tempfile().unwrap();
        stored.write_all(file).unwrap();
        SerializedFileReader::new(stored).unwrap()
    }

    fn rows(reader: &SerializedFileReader<File>) -> Vec<Vec<(String, Field)>> {
        let rows = reader.get_row_iter(None).unwrap();
        rows.map(|row| row.unwrap().into_columns()).collect()
    }

    #[test]
    fn values_are_read_with_their_types() {
        let columns = columns(
            "account_id,emails,usernames,email_verified,revision,create_time,purge_time,attributes.text,\
             attributes.visits:int64,attributes.score:double,attributes.raw:bytes,attributes.tags:string_list",
        );
        let accounts = [
            account(r#"{"text":true,"visits":12,"score":1.5,"raw":{"bytes":"AQI="},"tags":["a",""]}"#),
            v1::Account::default(),
        ];
        let mut parquet = Parquet::new(columns).unwrap();
        let mut file = parquet.add(&accounts).unwrap();
        file.extend(parquet.finish().unwrap());

        let text = |text: &str| Field::Str(text.to_owned());
        let rows = rows(&reader(&file));
        let found = |row: usize, name: &str| {
            let field = rows[row].iter().find(|(column, _)| column == name);
            field.map(|(_, field)| field.clone()).unwrap()
        };
        let list = |row: usize, name: &str| match found(row, name) {
            Field::ListInternal(list) => list.elements().to_vec(),
            other => panic!("{name} is not a list: {other:?}"),
        };
        assert_eq!(found(0, "account_id"), text("zoe"));
        assert_eq!(list(0, "emails"), [text("c@d.example"), text("a@b.example")]);
        assert!(list(0, "usernames").is_empty());
        assert_eq!(found(0, "email_verified"), Field::Bool(true));
        assert_eq!(found(0, "revision"), Field::Long(3));
        assert_eq!(found(0, "create_time"), Field::TimestampMicros(-500_000));
        assert_eq!(found(0, "purge_time"), Field::Null);
        assert_eq!(found(0, "attributes.text"), text("true"));
        assert_eq!(found(0, "attributes.visits"), Field::Long(12));
        assert_eq!(found(0, "attributes.score"), Field::Double(1.5));
        assert_eq!(found(0, "attributes.raw"), Field::Bytes(vec![1_u8, 2].into()));
        assert_eq!(list(0, "attributes.tags"), [text("a"), text("")]);
        assert_eq!(found(1, "account_id"), Field::Null);
        assert!(list(1, "emails").is_empty());
        assert_eq!(found(1, "attributes.tags"), Field::Null);
    }

    #[test]
    fn row_groups_have_a_limited_size() {
        const TEXT_BYTES: usize = 1024 * 1024;
        let account = v1::Account {
            display_name: "x".repeat(TEXT_BYTES),
            ..v1::Account::default()
        };
        let mut parquet = Parquet::new(columns("account_id,display_name")).unwrap();
        let mut file = Vec::new();
        for _ in 0..70 {
            file.extend(parquet.add(std::slice::from_ref(&account)).unwrap());
            assert!(parquet.group_bytes < ROW_GROUP_BYTES_MAX);
        }
        assert!(!file.is_empty(), "full row groups are returned at once");
        file.extend(parquet.finish().unwrap());
        let reader = reader(&file);
        let groups = reader.metadata().row_groups().iter();
        let sizes: Vec<i64> = groups.map(|group| group.num_rows()).collect();
        assert_eq!(sizes, [32, 32, 6]);
    }

    #[test]
    fn a_file_without_accounts_has_its_columns() {
        let mut parquet = Parquet::new(columns("email,revision")).unwrap();
        let reader = reader(&parquet.finish().unwrap());
        let metadata = reader.metadata().file_metadata();
        assert_eq!(
            (metadata.num_rows(), metadata.schema_descr().num_columns()),
            (0, 2)
        );
    }
}
