//! The descriptors of the public API, for code that handles any of its messages.

use std::sync::LazyLock;

use prost_reflect::DescriptorPool;

/// The public API as an encoded `FileDescriptorSet`, with comments, for server reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/public.bin"));

/// The types of the API and of error details.
pub static API_DESCRIPTOR_POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let compiled = "the descriptors were compiled with this program";
    let mut types = DescriptorPool::decode(FILE_DESCRIPTOR_SET).expect(compiled);
    types
        .decode_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
        .expect(compiled);
    types
});
