//! [`finish_bodies`] around each request of a tower service.

use std::task::{Context, Poll};

use tower_layer::Layer;
use tower_service::Service;

use super::finish_bodies::{FinishBodies, finish_bodies};

/// Applies [`finish_bodies`] to each request, so that a disconnect stops no locked body.
///
/// It covers a request until its response begins, and so not a streamed body.
///
/// In axum, call `.layer(FinishBodiesLayer)` on the router, after its routes. A layer that you add
/// later is further outside. In tonic, call it on `Server::builder()`. There, as in tower's
/// `ServiceBuilder`, a later layer is further inside, and the builder's own limits are outside.
#[derive(Clone, Copy, Debug, Default)]
pub struct FinishBodiesLayer;

impl<S> Layer<S> for FinishBodiesLayer {
    type Service = FinishBodiesService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        FinishBodiesService(inner)
    }
}

/// The service of [`FinishBodiesLayer`].
#[derive(Clone, Debug)]
pub struct FinishBodiesService<S>(S);

impl<R, S: Service<R, Future: Send + 'static>> Service<R> for FinishBodiesService<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = FinishBodies<S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: R) -> Self::Future {
        finish_bodies(self.0.call(request))
    }
}
