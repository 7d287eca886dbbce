//! A generated account as a line of a file, for `holdfast import` and `holdfast load`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::record::Record;

impl Record {
    /// The account that the driver imports, as one line of JSON. `None` unless its shape is
    /// [realistic](crate::Shape::Realistic).
    pub fn json_line(&self) -> Option<String> {
        let profile = self.profile.as_ref()?;
        let identifier = |phone: &String| format!(r#",{{"kind":"phone","value":"{phone}"}}"#);
        // Format the JSON by hand: no generated text needs escaping, and building a tree of JSON
        // values would take much longer.
        Some(format!(
            concat!(
                r#"{{"account_id":"{id}","display_name":"{name}","locale":"{locale}","time_zone":"{zone}","#,
                r#""identifiers":[{{"kind":"email","value":"{email}"}},"#,
                r#"{{"kind":"username","value":"{username}"}}{phone}],"#,
                r#""attributes":{{"payload":{{"bytes":"{payload}"}},"tier":"{tier}","birth_year":{year},"#,
                r#""newsletter":{newsletter},"interests":["{interest}"]}},"labels":{{"source":"{source}"}},"#,
                r#""credentials":[{{"password_hash":{{"hash":"{hash}"}}}}]}}"#,
                "\n"
            ),
            id = self.id,
            name = profile.display_name,
            locale = profile.locale,
            zone = profile.time_zone,
            email = self.email,
            username = self.username,
            phone = profile.phone.as_ref().map(identifier).unwrap_or_default(),
            payload = STANDARD.encode(&self.payload),
            tier = profile.tier,
            year = profile.birth_year,
            newsletter = profile.newsletter,
            interest = profile.interests[0],
            source = profile.source,
            hash = profile.password_hash,
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use crate::{Population, Shape, messages};

    #[test]
    fn a_line_has_the_name_identifiers_and_attributes_that_the_driver_sends() {
        let population = Population {
            seed: 1,
            payload_bytes: 16,
            shape: Shape::Realistic,
        };
        for record in (0..1_000).map(|number| population.record(number)) {
            let line: Value = serde_json::from_str(&record.json_line().unwrap()).unwrap();
            let sent = messages::import_item(1, record).account.unwrap();
            assert_eq!(line["display_name"], sent.display_name);
            for (place, identifier) in sent.identifiers.iter().enumerate() {
                assert_eq!(line["identifiers"][place]["value"], identifier.value);
            }
            for name in sent.attributes.keys() {
                assert!(!line["attributes"][name].is_null(), "{name}");
            }
        }
    }
}
