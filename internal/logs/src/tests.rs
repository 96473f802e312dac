//! Tests the logs with real files.

mod order;
