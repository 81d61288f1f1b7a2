//! The pass cases of the attribute, in edition 2024.

#[cfg(test)]
#[path = "../../pass.rs"]
mod cases;
#[cfg(test)]
mod tests_of_users;
#[cfg(test)]
mod without_facade;

/// The attribute's page is tested here, since its examples need the facade crate.
#[cfg(doctest)]
#[doc = include_str!("../../../../docs/attribute.md")]
mod attribute {}

/// Pages whose listings are whole programs.
#[cfg(doctest)]
#[doc = include_str!("../../../../docs/guide/errors.md")]
#[doc = include_str!("../../../../docs/guide/first-lock.md")]
#[doc = include_str!("../../../../docs/manager.md")]
#[doc = include_str!("../../../../docs/migrating.md")]
#[doc = include_str!("../../../../docs/recipes.md")]
#[doc = include_str!("../../../../docs/redis/sentinel.md")]
#[doc = include_str!("../../../../src/README.md")]
mod docs {}
