//! The proof that a holder has given up its retained lease.
//!
//! Any user of the channels can publish a push, and any user that reads the records knows the tokens. So the random part
//! of a token whose lease may be transferred is the hash of a secret, which the holder reveals only with the transfer
//! (L. Lamport, *Password Authentication with Insecure Communication*, 1981).

use sha1_smol::Sha1;

/// The hash of a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Commitment(pub(super) u64);

impl Commitment {
    /// A forger needs a preimage while the tenure lasts; the known collisions of SHA-1 give none.
    pub(crate) fn to(secret: u64) -> Self {
        let hash = Sha1::from(secret.to_be_bytes()).digest().bytes();
        Self(u64::from_be_bytes(std::array::from_fn(|place| hash[place])))
    }

    /// The random part of another manager's token.
    #[cfg(feature = "redis")]
    pub(crate) fn in_token(token: &str) -> Option<Self> {
        let random = token.rsplit_once(':')?.1.get(..16)?;
        u64::from_str_radix(random, 16).ok().map(Self)
    }
}
