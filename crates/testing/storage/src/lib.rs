//! Test support for storage: [`faulty`], an engine that injects faults, and [`contract`], the test
//! suite that every engine must pass.
//!
//! The unit tests of `holdfast-storage` cannot use this crate, because they would see two copies of
//! each type. Its tests that need slow reads are therefore here, in `reading_tests`.
#![forbid(unsafe_code)]

pub mod contract;
pub mod faulty;
#[cfg(test)]
mod reading_tests;
