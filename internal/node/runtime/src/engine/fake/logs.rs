//! Generates container logs for the fake engine.

use std::time::{Duration, UNIX_EPOCH};

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};

use super::FakeEngine;
use crate::engine::{EngineError, EngineLogs, LogOptions, OutputChunk, OutputStream};

impl EngineLogs for FakeEngine {
    fn logs<'a>(
        &'a self,
        container: &'a str,
        _options: LogOptions,
    ) -> BoxStream<'static, Result<OutputChunk, EngineError>> {
        // Every container logs one line: its ID.
        let now = UNIX_EPOCH + Duration::from_millis(self.clock.now_ms());
        let bytes = format!("{} {container}\n", humantime::format_rfc3339_nanos(now)).into();
        stream::iter([Ok(OutputChunk { stream: OutputStream::Stdout, bytes })]).boxed()
    }
}
