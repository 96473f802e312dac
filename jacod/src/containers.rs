//! Exposes this node's containers to the API: their progress, their resource usage, and exec sessions.

mod exec;

use std::collections::BTreeMap;
use std::sync::Arc;

use jaco_api::{AuthorizedExec, Containers, ExecMessages, ResponseStream};
use jaco_controlplane::HostSampler;
use jaco_proto::v1;
use jaco_runtime::{ReplicaProgress, Runtime, Usage};
use jaco_state::BoxFuture;
use jaco_types::{ImageInfo, ReplicaId, UserError};

pub(crate) struct LocalContainers {
    pub(crate) runtime: Arc<Runtime>,
}

impl Containers for LocalContainers {
    fn reports(&self) -> Vec<v1::ReplicaReport> {
        let report = |(id, progress): (&ReplicaId, &ReplicaProgress)| v1::ReplicaReport {
            id: id.to_string(),
            last_health_at_ms: progress.last_health_at_ms,
            last_attempt_at_ms: progress.last_attempt_at_ms,
            pull: progress.pull.map(|pull| v1::PullProgress {
                bytes_done: pull.bytes_done,
                bytes_total: pull.bytes_total,
                layers_done: pull.layers_done,
                layers_total: pull.layers_total,
            }),
        };
        self.runtime.progress().all().iter().map(report).collect()
    }

    fn look_up_image<'a>(&'a self, tag: &'a str) -> BoxFuture<'a, Result<ImageInfo, String>> {
        Box::pin(self.runtime.look_up_image(tag))
    }

    fn compose_images<'a>(
        &'a self,
        request: &'a v1::ComposeVolumesRequest,
        has_volumes: bool,
    ) -> BoxFuture<'a, Result<BTreeMap<String, String>, UserError>> {
        Box::pin(self.runtime.compose_images(&request.projects, &request.images, has_volumes))
    }

    fn store_image<'a>(&'a self, engine_reference: &'a str) -> BoxFuture<'a, Result<ImageInfo, String>> {
        Box::pin(self.runtime.store_image(engine_reference))
    }

    fn clean_up_images(&self, cleanup: jaco_image_store::Cleanup) -> BoxFuture<'_, Result<Vec<String>, UserError>> {
        Box::pin(self.runtime.clean_up_images(cleanup))
    }

    fn measure(&self) -> BoxFuture<'_, v1::MeasureUsageResponse> {
        Box::pin(async move {
            let usage = self.runtime.usage().await;
            let cpus = HostSampler::capacity().0 as f64 / 1e9;
            let machine = usage.host.as_ref().map(usage_to_wire);
            v1::MeasureUsageResponse {
                machine: machine.map(|usage| v1::Usage { processors_limit: cpus, ..usage }),
                replicas: usage.replicas.iter().map(|(id, usage)| (id.to_string(), usage_to_wire(usage))).collect(),
            }
        })
    }

    fn exec(
        &self,
        command: AuthorizedExec,
        messages: ExecMessages,
    ) -> BoxFuture<'_, Result<ResponseStream<v1::ExecResponse>, UserError>> {
        Box::pin(exec::start(&self.runtime, command, messages))
    }
}

fn usage_to_wire(usage: &Usage) -> v1::Usage {
    v1::Usage {
        processors: usage.cpus,
        processors_limit: 0.0,
        memory_bytes: usage.memory_bytes,
        memory_limit_bytes: usage.memory_limit_bytes,
        received_per_second: usage.received_per_second,
        sent_per_second: usage.sent_per_second,
    }
}
