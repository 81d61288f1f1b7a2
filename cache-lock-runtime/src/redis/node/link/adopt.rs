//! Takes over the lock of a ticket.

use std::sync::Arc;

use redis::Value;

use super::{
    Link,
    calls::{Retries, Submitted},
    request::Priority,
    take_back::{Order, Proof},
};
use crate::{
    protocol::messages::{Adoption, Extended, Extension, ReleaseRequest},
    redis::{node::failure::unexpected, wire::call::Call},
    types::{
        error::{BackendError, BackendErrorKind},
        fence::FencingToken,
    },
    util::clock::Instant,
};

impl Link {
    pub(crate) async fn adopt(
        self: &Arc<Self>,
        adoption: &Adoption,
        give_up: Instant,
    ) -> Result<Option<(FencingToken, Instant)>, BackendError> {
        let Adoption { key, token, expire, .. } = adoption;
        let (call, mut retries) =
            (Call::adopt(adoption, self.server.settings.fence_lifetime), Retries::default());
        // The request may be sent twice, and the lease counts from the first time.
        let sent_at = Instant::now();
        let mut doubt = Doubt { link: self, adoption, in_flight: None, order: None };
        let value = loop {
            let submitted =
                doubt.in_flight.insert(self.submit_until(&call, Priority::Acquisition, give_up));
            let exchange = self.wait_for(submitted, give_up).await;
            doubt.in_flight = None;
            doubt.note(Order::after(&exchange));
            match exchange.reply {
                Ok(value) => break value,
                Err(failure) => retries.allow(failure, give_up)?,
            }
        };
        let adopted = match value {
            Value::Int(0) => None,
            Value::Int(number) => {
                let lease = Extension { key: key.clone(), token: token.clone(), expire: *expire };
                if self.confirm(&[lease], vec![Extended::Held], None, sent_at, give_up).await?
                    != [Extended::Held]
                {
                    let message = "too few replicas have the lock";
                    return Err(BackendError::new(BackendErrorKind::Unavailable, message));
                }
                Some((FencingToken::new(number), sent_at))
            }
            value => return Err(unexpected(&value)),
        };
        // An earlier attempt that arrives late does no harm: it finds the adopter's record, or that
        // the ticket is invalid.
        doubt.order = None;
        Ok(adopted)
    }
}

/// An adoption whose caller has not seen the result. Dropping it takes back what the adoption may
/// have acquired.
struct Doubt<'a> {
    link: &'a Arc<Link>,
    adoption: &'a Adoption,
    in_flight: Option<Submitted>,
    /// `None` while no attempt can have been executed.
    order: Option<Order>,
}

impl Doubt<'_> {
    fn note(&mut self, attempt: Option<Order>) {
        self.order = if self.order.is_some() { Some(Order::Lost) } else { attempt };
    }
}

impl Drop for Doubt<'_> {
    fn drop(&mut self) {
        let (link, Adoption { key, token, expire, .. }) = (self.link, self.adoption);
        let release =
            [(key.clone(), ReleaseRequest::new(token.clone(), *expire, Instant::now() + *expire))];
        let order = self.order;
        match self.in_flight.take().filter(|submitted| !submitted.withdraw()) {
            // The link reports on every request, and the report says whether the take-back can
            // follow it.
            Some(submitted) => {
                let waiting = Arc::clone(link);
                link.driver.spawn(async move {
                    let last = Order::after(&submitted.exchange().await);
                    if let Some(order) = order.map(|_| Order::Lost).or(last) {
                        waiting.take_back(release.into(), order, Proof::AnyRecord);
                    }
                });
            }
            None => order
                .into_iter()
                .for_each(|order| link.take_back(release.to_vec(), order, Proof::AnyRecord)),
        }
    }
}
