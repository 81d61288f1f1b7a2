//! Rate limits for logins and registrations.
//!
//! **Which logins count.** Only failed ones, after the password comparison, so that correct logins
//! do not block each other. The budgets are checked just before a comparison, and the service runs
//! one comparison per core at a time. A budget can therefore be overdrawn by the number of cores,
//! and later logins wait until it has refilled. A client that disconnects before its response has
//! learned nothing, and is not counted.
//!
//! **The budgets.** Guessing comes in three forms, and each has a budget of failures:
//! - many passwords for one account from one network: [`Rates::failures_by_both`];
//! - one password for many accounts from one network (credential stuffing):
//!   [`Rates::failures_by_address`];
//! - many passwords for one account from many networks: [`Rates::failures_by_account`].
//!
//! **The third budget must not lock the owner out.** A stranger with enough addresses could keep it
//! exhausted, and the owner's logins would fail. Accepting a correct password regardless would
//! defeat the budget, since a stranger's correct guess would pass too. What distinguishes the owner
//! is the networks from which the owner has registered or logged in before. Such a network is
//! *known* to the account ([`User::networks`]), and its logins count only against the first budget.
//! So only a client in that network can use it for guessing, at the rate of that budget. During an
//! attack, an owner on a new network has to wait or use a known one.
//!
//! **CPU time.** Each comparison takes tens of milliseconds of a core, so [`Rates::logins`] limits
//! all logins of a network, successful or not.
//!
//! The counts are kept in each replica's memory: `n` replicas give an attacker `n` times as many
//! attempts, which is still few. The known networks are stored in the database.
//!
//! [`User::networks`]: crate::domain::User::networks

mod budget;

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use self::budget::Budget;
use crate::client_address::network;
use crate::domain::Email;
use crate::error::ApiError;

/// A rate limit: a burst of `times`, refilled by `times` in each period `per`.
#[derive(Debug, Clone, Copy)]
pub struct Rate {
    /// The size of the burst.
    pub times: NonZeroU32,
    /// The time in which the whole burst is refilled.
    pub per: Duration,
}

impl Rate {
    /// Allows `times` events in each period of length `per`. Zero is treated as one.
    #[must_use]
    pub fn new(times: u32, per: Duration) -> Self {
        Self { times: NonZeroU32::new(times).unwrap_or(NonZeroU32::MIN), per }
    }
}

/// The limits of a service.
#[derive(Debug, Clone, Copy)]
pub struct Rates {
    /// Failed logins from one network, to accounts that do not know it.
    pub failures_by_address: Rate,
    /// Failed logins to one account from one network.
    pub failures_by_both: Rate,
    /// Failed logins to one account from all networks that it does not know.
    pub failures_by_account: Rate,
    /// Logins from one network, right or wrong.
    pub logins: Rate,
    /// Registrations from one network.
    pub register: Rate,
}

impl Rates {
    /// Uses `rate` for every limit.
    #[must_use]
    pub fn all(rate: Rate) -> Self {
        Self {
            failures_by_address: rate,
            failures_by_both: rate,
            failures_by_account: rate,
            logins: rate,
            register: rate,
        }
    }
}

impl Default for Rates {
    fn default() -> Self {
        let minute = Duration::from_mins(1);
        Self {
            failures_by_address: Rate::new(30, minute),
            failures_by_both: Rate::new(5, minute),
            failures_by_account: Rate::new(100, minute * 60),
            logins: Rate::new(300, minute),
            register: Rate::new(10, minute * 10),
        }
    }
}

/// Counts attempts.
#[derive(Debug)]
pub struct Limits {
    failures_by_address: Budget<IpAddr>,
    failures_by_both: Budget<(IpAddr, Email)>,
    failures_by_account: Budget<Email>,
    logins: Budget<IpAddr>,
    register: Budget<IpAddr>,
}

/// What the limits need to know of a login.
#[derive(Debug, Clone, Copy)]
pub struct Login<'a> {
    /// Where it comes from.
    pub address: IpAddr,
    /// The account.
    pub email: &'a Email,
    /// Whether the account knows the network.
    pub known: bool,
}

impl Limits {
    /// Limits at these rates.
    #[must_use]
    pub fn new(rates: &Rates) -> Self {
        Self {
            failures_by_address: Budget::new(rates.failures_by_address),
            failures_by_both: Budget::new(rates.failures_by_both),
            failures_by_account: Budget::new(rates.failures_by_account),
            logins: Budget::new(rates.logins),
            register: Budget::new(rates.register),
        }
    }

    /// Whether a password may be compared now.
    ///
    /// # Errors
    /// [`ApiError::TooMany`].
    pub fn check(&self, login: Login<'_>) -> Result<(), ApiError> {
        let (network, now) = (network(login.address), Instant::now());
        let both = (network, login.email.clone());
        let mut rooms =
            vec![self.failures_by_both.room(&both, now), self.logins.room(&network, now)];
        if !login.known {
            rooms.push(self.failures_by_address.room(&network, now));
            rooms.push(self.failures_by_account.room(login.email, now));
        }
        let longest = rooms.into_iter().filter_map(Result::err).max();
        longest.map_or(Ok(()), |wait| Err(ApiError::TooMany(wait)))
    }

    /// Like [`check`](Self::check), but also counts the comparison that follows.
    ///
    /// # Errors
    /// [`ApiError::TooMany`]; then it is not counted.
    pub fn compare(&self, login: Login<'_>) -> Result<(), ApiError> {
        self.check(login)?;
        self.logins.take(&network(login.address), Instant::now()).map_err(ApiError::TooMany)
    }

    /// Counts a login whose password was wrong.
    pub fn failed(&self, login: Login<'_>) {
        let (network, now) = (network(login.address), Instant::now());
        self.failures_by_both.spend(&(network, login.email.clone()), now);
        if !login.known {
            self.failures_by_address.spend(&network, now);
            self.failures_by_account.spend(login.email, now);
        }
    }

    /// Counts a registration.
    ///
    /// # Errors
    /// [`ApiError::TooMany`].
    pub fn register(&self, address: IpAddr) -> Result<(), ApiError> {
        self.register.take(&network(address), Instant::now()).map_err(ApiError::TooMany)
    }

    /// Removes the keys whose budgets are full. Call it periodically, or the tables grow without
    /// bound.
    pub fn prune(&self) {
        let now = Instant::now();
        self.failures_by_address.prune(now);
        self.failures_by_both.prune(now);
        self.failures_by_account.prune(now);
        self.logins.prune(now);
        self.register.prune(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> Limits {
        let hour = Duration::from_hours(1);
        Limits::new(&Rates {
            failures_by_address: Rate::new(4, hour),
            failures_by_both: Rate::new(2, hour),
            failures_by_account: Rate::new(3, hour),
            logins: Rate::new(8, hour),
            register: Rate::new(1, hour),
        })
    }

    fn emails() -> [Email; 2] {
        ["ann@example.org", "bob@example.org"].map(|text| Email::parse(text).expect("right"))
    }

    fn network_number(number: u8) -> IpAddr {
        [10, 0, 0, number].into()
    }

    fn from(number: u8, email: &Email) -> Login<'_> {
        Login { address: network_number(number), email, known: false }
    }

    fn from_home(number: u8, email: &Email) -> Login<'_> {
        Login { known: true, ..from(number, email) }
    }

    /// Attempts a login with a wrong password. Returns whether the limits allowed it.
    fn fails(limits: &Limits, login: Login<'_>) -> bool {
        let compared = limits.compare(login).is_ok();
        if compared {
            limits.failed(login);
        }
        compared
    }

    #[test]
    fn limits_are_independent() {
        let limits = limits();
        let [ann, bob] = emails();
        let fails = |number, email| fails(&limits, from(number, email));
        assert!(fails(1, &ann) && fails(1, &ann));
        assert!(!fails(1, &ann), "twice to one account from one network");
        assert!(fails(2, &ann), "an account is not closed by another network");
        assert!(!fails(3, &ann), "three times to one account");
        assert!(fails(1, &bob) && fails(1, &bob));
        let carl = Email::parse("carl@example.org").expect("right");
        assert!(!fails(1, &carl), "four times from one network");
        assert!(fails(3, &bob), "the refused ones are not counted");
        let here = network_number(1);
        assert!(limits.register(here).is_ok() && limits.register(here).is_err());
    }

    #[test]
    fn successful_logins_count_only_against_the_work_limit() {
        let limits = limits();
        let [ann, _] = emails();
        for _ in 0..8 {
            limits.compare(from(1, &ann)).expect("right ones do not count, also at once");
        }
        assert!(limits.compare(from(1, &ann)).is_err(), "eight comparisons for one network");
        assert!(limits.compare(from_home(1, &ann)).is_err(), "known or not");
        assert!(limits.compare(from(2, &ann)).is_ok());
    }

    #[test]
    fn concurrent_failures_overdraw_a_budget_and_delay_later_attempts() {
        let limits = limits();
        let [ann, _] = emails();
        let login = from(1, &ann);
        assert!((0..4).all(|_| limits.compare(login).is_ok()), "none has failed yet");
        (0..4).for_each(|_| limits.failed(login));
        let Err(ApiError::TooMany(wait)) = limits.check(login) else { panic!("it is overdrawn") };
        assert!(wait > Duration::from_hours(1), "{wait:?}: two of an hour too many");
    }

    #[test]
    fn a_known_network_is_blocked_only_by_its_own_failures() {
        let limits = limits();
        let [ann, bob] = emails();
        assert!((1..=3).all(|number| fails(&limits, from(number, &ann))));
        assert!(
            limits.check(from(9, &ann)).is_err(),
            "strangers have used up the account's budget"
        );
        assert!(fails(&limits, from_home(9, &ann)));
        assert!(fails(&limits, from(9, &bob)) && fails(&limits, from(9, &bob)), "another account");
        assert!(fails(&limits, from_home(9, &ann)), "its own second failure");
        assert!(!fails(&limits, from_home(9, &ann)));
    }

    #[test]
    fn addresses_of_one_network_share_a_limit() {
        let limits = limits();
        let [a, b, c] = ["2001:db8::1", "2001:db8::ffff:2", "2001:db8:0:1::1"]
            .map(|text| text.parse::<IpAddr>().expect("an address"));
        assert!(limits.register(a).is_ok() && limits.register(b).is_err());
        assert!(limits.register(c).is_ok());
        let Err(ApiError::TooMany(wait)) = limits.register(a) else {
            panic!("the limit is exceeded")
        };
        assert!(wait > Duration::from_mins(1), "{wait:?}");
    }
}
