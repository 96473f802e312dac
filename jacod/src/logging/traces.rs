//! Exports spans to an OpenTelemetry collector, if `JACO_OTLP_ENDPOINT` is set.
//!
//! A slow or unavailable collector only causes spans to be lost: they wait in a bounded queue, which a dedicated thread
//! drains.

use anyhow::{Context, ensure};
use jaco_types::TRACE_TARGET;
use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::registry::LookupSpan;

use crate::config::Config;

const VARIABLE: &str = "JACO_OTLP_ENDPOINT";

/// Returns the export layer, or `None` if no endpoint is set. Must be called inside the Tokio runtime.
pub(super) fn layer<S>(config: &Config) -> anyhow::Result<Option<impl Layer<S> + use<S>>>
where
    S: tracing::Subscriber + for<'a> LookupSpan<'a>,
{
    let Some(endpoint) = std::env::var(VARIABLE).ok().filter(|endpoint| !endpoint.is_empty()) else { return Ok(None) };
    let url = if endpoint.contains("://") { endpoint } else { format!("http://{endpoint}") };
    ensure!(
        url.starts_with("http://") && !url.contains('@'),
        "{VARIABLE} must be the host:port of a collector that accepts OTLP over gRPC without TLS, such as \
         127.0.0.1:4317"
    );
    let exporter = SpanExporter::builder().with_tonic().with_endpoint(url).build().context(VARIABLE)?;
    let attributes = [
        KeyValue::new("service.version", config.version.clone()),
        KeyValue::new("host.name", config.hostname.to_string()),
    ];
    let resource = Resource::builder().with_service_name("jacod").with_attributes(attributes).build();
    let provider = SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource).build();
    let layer =
        tracing_opentelemetry::layer().with_tracer(provider.tracer("jacod")).with_location(false).with_threads(false);
    Ok(Some(layer.with_filter(filter_fn(|metadata| metadata.target() == TRACE_TARGET))))
}
