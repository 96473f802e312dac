//! Rejects file copy calls, because the fake engine has no files.

use bytes::Bytes;
use futures_util::stream::BoxStream;

use super::{FakeEngine, unsupported};
use crate::engine::{Call, EngineError, EngineFiles};

impl EngineFiles for FakeEngine {
    fn is_directory(&self, _: &str, _: &str) -> Call<'_, bool> {
        unsupported()
    }

    fn download(&self, _: &str, _: &str) -> Call<'_, BoxStream<'_, Result<Bytes, EngineError>>> {
        unsupported()
    }

    fn upload(&self, _: &str, _: &str, _: BoxStream<'static, Bytes>) -> Call<'_, ()> {
        unsupported()
    }
}
