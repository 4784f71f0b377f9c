//! The gRPC endpoint: `quorate.v1.Kv`, with the standard health and reflection services.
//!
//! It runs on its own thread, so that HTTP/2 framing does not delay the node's event loop. `proto/quorate/v1/kv.proto`
//! documents the calls.
//!
//! | file | contents |
//! |---|---|
//! | `connections` | the listener, HTTP/2 limits, and authentication of each call |
//! | `messages` | reads requests and holds replies within the memory budget |
//! | `kv` | the adapter from `quorate.v1.Kv` to the service |
//! | `status` | maps the service's errors to status codes and trailers |

mod connections;
mod kv;
mod messages;
mod status;

pub use status::{OUTCOME_TRAILER, RETRY_TOKEN_TRAILER, is_not_applied};

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tonic::server::NamedService;
use tonic::service::Routes;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::observe::progress::ProgressWatch;
use crate::service::Service;
use proto::kv_server::KvServer;

/// The messages, client and server that are generated from `kv.proto`.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod proto {
    include!(concat!(env!("OUT_DIR"), "/quorate.v1.rs"));
}

const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
/// Maximum size of a health or reflection request. They need no login, and hold only a name.
const OPEN_REQUEST_BYTES_MAX: usize = 1 << 10;
const HEALTH_INTERVAL: Duration = Duration::from_millis(100);

/// The running endpoint. Dropping it closes the listener and all connections.
#[derive(Debug)]
pub(crate) struct GrpcServer {
    _stop: oneshot::Sender<()>,
}

impl GrpcServer {
    /// Serves `listener`, which must be non-blocking, on a new thread.
    pub(crate) fn start(listener: std::net::TcpListener, service: Arc<Service>) -> std::io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = {
            let _context = runtime.enter();
            tokio::net::TcpListener::from_std(listener)?
        };
        let serve = async move {
            let (reporter, health) = tonic_health::server::health_reporter();
            let kv = KvServer::new(kv::KvAdapter).max_decoding_message_size(messages::REQUEST_BYTES_MAX);
            let health = health.max_decoding_message_size(OPEN_REQUEST_BYTES_MAX);
            let routes = with_reflection(Routes::new(kv).add_service(health)).prepare();
            tokio::select! {
                biased;
                _ = stopped => {}
                () = report_health(&reporter, &service) => {}
                () = connections::serve(listener, routes, Arc::clone(&service)) => {}
            }
        };
        std::thread::Builder::new().name("grpc".to_owned()).spawn(move || runtime.block_on(serve))?;
        Ok(Self { _stop: stop })
    }
}

/// Adds both versions of the reflection protocol, because many clients know only `v1alpha`.
fn with_reflection(routes: Routes) -> Routes {
    let builder = || {
        let sets = [DESCRIPTORS, tonic_health::pb::FILE_DESCRIPTOR_SET, tonic_types::pb::FILE_DESCRIPTOR_SET];
        sets.into_iter().fold(tonic_reflection::server::Builder::configure(), |builder, set| {
            builder.register_encoded_file_descriptor_set(set)
        })
    };
    const VALID: &str = "the descriptors are generated at build time";
    routes
        .add_service(builder().build_v1().expect(VALID).max_decoding_message_size(OPEN_REQUEST_BYTES_MAX))
        .add_service(builder().build_v1alpha().expect(VALID).max_decoding_message_size(OPEN_REQUEST_BYTES_MAX))
}

/// Reports `SERVING` under the same condition as `/readyz`. Never returns.
async fn report_health(reporter: &HealthReporter, service: &Service) {
    let mut reported = None;
    let watch = ProgressWatch::new(service.loop_progress.iterations());
    loop {
        let is_alive = watch.is_alive(service.loop_progress.iterations(), std::time::Instant::now());
        let is_ready = is_alive
            && service.metrics.is_ready_for_clients()
            && !service.metrics.impairments().is_avoided()
            && !service.slots.is_draining();
        if reported.replace(is_ready) != Some(is_ready) {
            let status = if is_ready { ServingStatus::Serving } else { ServingStatus::NotServing };
            for name in ["", KvServer::<kv::KvAdapter>::NAME] {
                reporter.set_service_status(name, status).await;
            }
        }
        tokio::time::sleep(HEALTH_INTERVAL).await;
    }
}
