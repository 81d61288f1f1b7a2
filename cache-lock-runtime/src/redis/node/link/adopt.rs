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
        let call = Call::adopt(adoption, self.server.settings.fence_lifetime);
        let mut retries = Retries::default();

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
                let confirmed =
                    self.confirm(&[lease], vec![Extended::Held], None, sent_at, give_up).await?;
                if confirmed != [Extended::Held] {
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
        let link = self.link;
        let Adoption { key, token, expire, .. } = self.adoption;
        let request = ReleaseRequest::new(token.clone(), *expire, Instant::now() + *expire);
        let release = [(key.clone(), request)];
        let order = self.order;

        if let Some(submitted) = self.in_flight.take()
            && !submitted.withdraw()
        {
            // The request was sent. Every request gets an outcome, which shows whether the
            // take-back is sure to be executed after it.
            let waiting = Arc::clone(link);
            link.driver.spawn(async move {
                let last = Order::after(&submitted.exchange().await);
                let order = if order.is_some() { Some(Order::Lost) } else { last };
                if let Some(order) = order {
                    waiting.take_back(release.into(), order, Proof::AnyRecord);
                }
            });
        } else if let Some(order) = order {
            link.take_back(release.to_vec(), order, Proof::AnyRecord);
        }
    }
}
