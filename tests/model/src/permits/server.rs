//! The scripts that operate on a record of permits.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use super::{BrokenRule, Kind, PermitsModel, Token};

/// How long a grant waits for its claim, in ticks.
const CLAIM: u8 = 1;

/// One script.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Requests a permit for each token. Only the first may be on the waiting list.
    Share(Vec<Token>),
    /// Extends each token's entry.
    Extend(Vec<Token>),
    /// Removes each token from the record and from the waiting list.
    Release(Vec<Token>),
    /// Removes an entry without granting its permit to another manager.
    Yield(Token),
}

/// The reply to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Reply {
    /// The reply to a request for permits.
    Share {
        /// How many tokens got a permit, counted from the start of the request.
        granted: usize,
        /// Whether the first token without a permit is on the waiting list.
        listed: bool,
    },
    /// Whether each token had an entry.
    Found(Vec<bool>),
}

/// A notification. The model has no demands, since it leaves open when hand-overs end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Push {
    /// The token has been granted an entry, which expires unless it is claimed.
    Grant(Token),
    /// A permit was left free, and the token is first on the waiting list.
    Yielded(Token),
}

impl Push {
    /// Returns the token that the push names.
    #[must_use]
    pub fn token(self) -> Token {
        let (Self::Grant(token) | Self::Yielded(token)) = self;
        token
    }
}

/// The records of the key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Server {
    /// The tick at which each entry expires.
    pub entries: BTreeMap<Token, u8>,
    /// The waiting list.
    pub waiting: Vec<Token>,
    /// The members ahead of `waiting` that have not claimed their grants.
    pub unclaimed: BTreeSet<Token>,
    /// Whether the only entry is the grant of a free key, which is stored like an exclusive lock.
    is_plain_grant: bool,
}

impl Server {
    pub(super) fn expire(&mut self, now: u8) {
        self.entries.retain(|_, end| now < *end);
        self.is_plain_grant &= !self.entries.is_empty();
    }

    pub(super) fn execute(
        &mut self,
        model: &PermitsModel,
        now: u8,
        request: &Request,
    ) -> (Reply, Vec<Push>) {
        let mut script = Script { server: self, model, now, pushes: Vec::new() };
        let reply = match request {
            Request::Share(tokens) => script.share(tokens),
            Request::Extend(tokens) => script.extend(tokens),
            Request::Release(tokens) => Reply::Found(script.release(tokens, false)),
            Request::Yield(token) => Reply::Found(script.release(&[*token], true)),
        };
        (reply, script.pushes)
    }
}

struct Script<'a> {
    server: &'a mut Server,
    model: &'a PermitsModel,
    now: u8,
    pushes: Vec<Push>,
}

impl Script<'_> {
    fn fits(&self, token: Token) -> bool {
        self.server.entries.len() < usize::from(token.limit)
    }

    fn listens(&self, token: Token) -> bool {
        self.model.managers[token.manager].0 != Kind::Polling
    }

    fn add(&mut self, token: Token, ticks: u8) {
        self.server.waiting.retain(|other| *other != token);
        self.server.entries.insert(token, self.now + ticks);
        self.server.unclaimed.remove(&token);
    }

    fn grant(&mut self, token: Token) {
        self.add(token, CLAIM);
        if !self.server.waiting.is_empty() {
            self.server.unclaimed.insert(token);
        }
    }

    /// Returns false, and changes nothing, unless a grant has expired.
    fn reset_list(&mut self) -> bool {
        let Server { entries, waiting, unclaimed, .. } = &mut *self.server;
        if unclaimed.iter().all(|token| entries.contains_key(token)) {
            return false;
        }

        let members = mem::take(unclaimed).into_iter().chain(mem::take(waiting));
        self.pushes.extend(members.map(Push::Yielded));
        true
    }

    /// Grants permits to the first waiting tokens that fit. The requester needs no push.
    fn admit(&mut self, requester: Option<Token>) {
        while let Some(&first) = self.server.waiting.first()
            && self.fits(first)
        {
            if self.reset_list() {
                return;
            }

            self.grant(first);
            if requester != Some(first) {
                self.pushes.push(Push::Grant(first));
            }
        }
    }

    fn share(&mut self, tokens: &[Token]) -> Reply {
        let first = tokens[0];
        let expire = self.model.expire;
        let has_entry = |script: &Self| script.server.entries.contains_key(&first);
        self.server.is_plain_grant = false;

        // A manager that polls takes a yielded permit ahead of the waiting list.
        if !has_entry(self) && !self.server.entries.is_empty() && self.listens(first) {
            self.admit(Some(first));
        }

        let mut granted = 0;
        if has_entry(self) || self.fits(first) {
            self.add(first, expire);
            self.admit(None);
            granted = 1;

            let is_unbounded = self.model.breaks(BrokenRule::FurtherTokensIgnoreTheBound);
            while let Some(&next) = tokens.get(granted)
                && (is_unbounded || self.fits(next))
            {
                self.add(next, expire);
                granted += 1;
            }
        }

        let next = tokens.get(granted).filter(|next| self.listens(**next));
        if let Some(next) = next {
            self.server.unclaimed.remove(next);
            if !self.server.waiting.contains(next) {
                self.server.waiting.push(*next);
            }
        }

        Reply::Share { granted, listed: next.is_some() }
    }

    fn extend(&mut self, tokens: &[Token]) -> Reply {
        let end = self.now + self.model.expire;

        let mut found = Vec::new();
        for token in tokens {
            let entry = self.server.entries.get_mut(token);
            found.push(entry.is_some());
            if let Some(expiry) = entry {
                *expiry = end;
            }
        }

        Reply::Found(found)
    }

    fn release(&mut self, tokens: &[Token], yields: bool) -> Vec<bool> {
        let has_shares = !self.server.entries.is_empty() && !self.server.is_plain_grant;
        let mut found = Vec::new();

        // The script releases several tokens at once only from a record of shares.
        if !has_shares && tokens.len() > 1 {
            for &token in tokens {
                let had_entry = self.release(&[token], yields);
                found.extend(had_entry);
            }
            return found;
        }

        self.server.waiting.retain(|token| !tokens.contains(token));
        self.server.unclaimed.retain(|token| !tokens.contains(token));
        for token in tokens {
            let entry = self.server.entries.remove(token);
            found.push(entry.is_some());
        }

        let is_free = self.server.entries.is_empty();
        if is_free {
            self.server.is_plain_grant = false;
            self.reset_list();
        }

        match self.server.waiting.first().copied() {
            Some(first) if yields && (is_free || has_shares) => {
                self.pushes.push(Push::Yielded(first))
            }
            Some(first) if is_free => {
                self.grant(first);
                self.server.is_plain_grant = true;
                self.pushes.push(Push::Grant(first));
            }
            _ if has_shares => self.admit(None),
            _ => {}
        }

        found
    }
}
