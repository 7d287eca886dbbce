//! Finds the users that have the same identifier, in a fixed amount of memory.
//!
//! Each identifier becomes a line with its hash and its user. The lines are divided among temporary
//! files by the first digit of the hash, then by the second, until a file is small enough to sort.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};

/// The length of a hash in hexadecimal digits.
const HASH_DIGITS: usize = 24;

pub(super) struct CollisionFinder {
    files: Vec<BufWriter<File>>,
    /// The position of the hash digit that selects the temporary file.
    digit: usize,
    sorted_bytes_max: u64,
}

impl CollisionFinder {
    pub(super) fn new() -> io::Result<Self> {
        Self::partitioned_by_hash_digit(0, 16 << 20)
    }

    fn partitioned_by_hash_digit(digit: usize, sorted_bytes_max: u64) -> io::Result<Self> {
        let files = (0..16).map(|_| tempfile::tempfile().map(BufWriter::new));
        Ok(CollisionFinder {
            files: files.collect::<Result<_, _>>()?,
            digit,
            sorted_bytes_max,
        })
    }

    /// Records that `user` has this identifier. `user` is a valid ID, and so has no space or line
    /// end.
    pub(super) fn add(&mut self, identifier: &[u8], user: &str) -> io::Result<()> {
        self.write(&format!(
            "{}{user}",
            &blake3::hash(identifier).to_hex()[..HASH_DIGITS]
        ))
    }

    fn write(&mut self, line: &str) -> io::Result<()> {
        let file = usize::from_str_radix(&line[self.digit..=self.digit], 16).map_err(io::Error::other)?;
        writeln!(self.files[file], "{line}")
    }

    /// The collisions, one per line: the IDs of two users with the same identifier, separated by a
    /// space.
    pub(super) fn colliding_user_pairs(self) -> io::Result<io::Lines<BufReader<File>>> {
        let mut found = BufWriter::new(tempfile::tempfile()?);
        self.write_collisions(&mut found)?;
        found.rewind()?;
        Ok(BufReader::new(found.into_inner()?).lines())
    }

    fn write_collisions(self, found: &mut BufWriter<File>) -> io::Result<()> {
        for file in self.files {
            let mut file = file.into_inner()?;
            let bytes = file.stream_position()?;
            file.rewind()?;
            let mut lines = BufReader::new(file).lines();
            if self.digit + 1 == HASH_DIGITS {
                // All lines of this file have the same hash, so they need no sorting.
                write_adjacent_collisions(lines, found)?;
            } else if bytes > self.sorted_bytes_max {
                let mut parts = Self::partitioned_by_hash_digit(self.digit + 1, self.sorted_bytes_max)?;
                lines.try_for_each(|line| parts.write(&line?))?;
                drop(lines);
                parts.write_collisions(found)?;
            } else {
                let mut lines = lines.collect::<io::Result<Vec<_>>>()?;
                lines.sort_unstable();
                write_adjacent_collisions(lines.into_iter().map(Ok), found)?;
            }
        }
        Ok(())
    }
}

fn write_adjacent_collisions(
    sorted: impl Iterator<Item = io::Result<String>>,
    found: &mut BufWriter<File>,
) -> io::Result<()> {
    let mut first = String::new();
    for line in sorted {
        let line = line?;
        match first.strip_prefix(&line[..HASH_DIGITS]) {
            Some(holder) => writeln!(found, "{holder} {}", &line[HASH_DIGITS..])?,
            None => first = line,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_are_too_large_to_sort_lose_no_collision() {
        let mut collisions = CollisionFinder::partitioned_by_hash_digit(0, 500).unwrap();
        for user in 0..=1_000_u32 {
            collisions
                .add(&(user % 1_000).to_be_bytes(), &user.to_string())
                .unwrap();
        }
        for user in 0..100 {
            collisions
                .add(b"nobody@example.org", &format!("n{user}"))
                .unwrap();
        }
        let pairs: Vec<String> = collisions
            .colliding_user_pairs()
            .unwrap()
            .map(Result::unwrap)
            .collect();
        assert_eq!(pairs.len(), 1 + 99);
        assert!(pairs.contains(&"0 1000".to_owned()));
    }
}
