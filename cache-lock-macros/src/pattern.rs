//! Patterns of parameters: the names that they bind, and the parts that they leave behind.

use proc_macro2::Ident;
use syn::{
    Attribute, Pat, PatIdent, Token,
    visit::{self, Visit},
    visit_mut::{self, VisitMut},
};

/// A name that a parameter brings into scope.
#[derive(Clone)]
pub(crate) struct Binding {
    pub(crate) name: Ident,
    pub(crate) mutability: Option<Token![mut]>,
    /// The parameter's `#[cfg]` and lint attributes, which each generated statement for this name
    /// repeats.
    pub(crate) attrs: Vec<Attribute>,
    /// Whether the attribute has given this name to a parameter `_`.
    pub(crate) is_generated: bool,
}

/// Returns the pattern and all patterns inside it, in the order of the source.
fn nested(pat: &Pat) -> Vec<&Pat> {
    struct Collect<'a>(Vec<&'a Pat>);

    impl<'a> Visit<'a> for Collect<'a> {
        fn visit_pat(&mut self, pat: &'a Pat) {
            self.0.push(pat);
            visit::visit_pat(self, pat);
        }
    }

    let mut collect = Collect(Vec::new());
    collect.visit_pat(pat);
    collect.0
}

/// Returns every name in a pattern, including any that may be a unit struct.
pub(crate) fn names(pat: &Pat) -> Vec<&PatIdent> {
    let pats = nested(pat).into_iter();
    pats.filter_map(|pat| if let Pat::Ident(name) = pat { Some(name) } else { None }).collect()
}

pub(crate) fn bindings(pat: &Pat, attrs: &[Attribute]) -> Vec<Binding> {
    names(pat)
        .into_iter()
        .filter(|pat| !is_unit_struct(pat))
        .map(|pat| Binding {
            name: pat.ident.clone(),
            // The `mut` of `ref mut x` belongs to the reference.
            mutability: pat.mutability.filter(|_| pat.by_ref.is_none()),
            attrs: attrs.to_vec(),
            is_generated: false,
        })
        .collect()
}

/// Whether the bindings move the whole argument. Parts skipped by `_` and `..` or borrowed by `ref`
/// stay in the argument.
pub(crate) fn binds_everything(pat: &Pat) -> bool {
    nested(pat).into_iter().all(|pat| match pat {
        Pat::Wild(_) | Pat::Rest(_) | Pat::Macro(_) | Pat::Verbatim(_) => false,
        Pat::Struct(pat) => pat.rest.is_none(),
        Pat::Ident(pat) => pat.by_ref.is_none() && pat.subpat.is_none() && !is_unit_struct(pat),
        _ => true,
    })
}

/// Removes `mut` from the bindings, since they are mutable only after the move into the body.
pub(crate) fn strip_mut(pat: &mut Pat) {
    struct Strip;

    impl VisitMut for Strip {
        fn visit_pat_ident_mut(&mut self, pat: &mut PatIdent) {
            if pat.by_ref.is_none() {
                pat.mutability = None;
            }
            visit_mut::visit_pat_ident_mut(self, pat);
        }
    }

    Strip.visit_pat_mut(pat);
}

pub(crate) fn borrows_mutably(pat: &Pat) -> bool {
    names(pat).iter().any(|pat| pat.by_ref.is_some() && pat.mutability.is_some())
}

/// Whether the pattern is a unit struct, as in `Marker: Marker`. The syntax is the same as for a
/// binding, so a capital first letter decides.
fn is_unit_struct(pat: &PatIdent) -> bool {
    pat.by_ref.is_none()
        && pat.mutability.is_none()
        && pat.ident.to_string().starts_with(char::is_uppercase)
}

#[cfg(test)]
mod tests {
    use quote::ToTokens as _;
    use syn::{Pat, parse::Parser as _};

    fn pat(text: &str) -> Pat {
        Pat::parse_single.parse_str(text).expect(text)
    }

    #[test]
    fn pattern_binds_each_of_its_names() {
        for (text, expected) in [
            ("x", vec!["x"]),
            ("mut x", vec!["mut x"]),
            ("_", vec![]),
            ("Path(id)", vec!["id"]),
            ("(a, mut b)", vec!["a", "mut b"]),
            ("User { id, name: mut n, .. }", vec!["id", "mut n"]),
            ("ref mut x", vec!["x"]),
            ("all @ (a, _)", vec!["all", "a"]),
            ("[first, .., last]", vec!["first", "last"]),
            ("&(a, b)", vec!["a", "b"]),
            ("Marker", vec![]),
        ] {
            let found: Vec<_> = super::bindings(&pat(text), &[])
                .iter()
                .map(|b| {
                    if b.mutability.is_some() {
                        format!("mut {}", b.name)
                    } else {
                        b.name.to_string()
                    }
                })
                .collect();
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn skipped_and_borrowed_parts_stay_in_the_argument() {
        for text in ["x", "mut x", "Path(id)", "(a, (b, c))", "User { id, name }", "&x"] {
            assert!(super::binds_everything(&pat(text)), "{text}");
        }
        for text in ["_", "(a, _)", "User { id, .. }", "[a, ..]", "ref x", "x @ (_, _)", "Marker"] {
            assert!(!super::binds_everything(&pat(text)), "{text}");
        }
    }

    #[test]
    fn mut_is_stripped_from_values_only() {
        let mut pat = pat("(mut a, ref mut b, C { mut d })");
        super::strip_mut(&mut pat);
        assert_eq!(pat.to_token_stream().to_string(), "(a , ref mut b , C { d })");
    }
}
