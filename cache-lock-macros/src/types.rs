//! Guesses about a type from its spelling, since a macro cannot resolve names.

use syn::{
    GenericArgument, Pat, PathArguments, PathSegment, Type,
    visit::{self, Visit},
};

/// A piece of a pattern, and its type.
pub(crate) struct Part<'a> {
    pub(crate) pat: &'a Pat,
    pub(crate) ty: &'a Type,
}

/// Splits a pattern along its type, through tuples and wrappers such as `Path(id): Path<u64>`.
pub(crate) fn parts<'a>(pat: &'a Pat, ty: &'a Type) -> Vec<Part<'a>> {
    match (pat, ty) {
        (_, Type::Group(group)) => parts(pat, &group.elem),
        (Pat::Tuple(pats), Type::Tuple(types)) if pats.elems.len() == types.elems.len() => {
            pats.elems.iter().zip(&types.elems).flat_map(|(pat, ty)| parts(pat, ty)).collect()
        }
        (Pat::TupleStruct(wrapper), _) if wrapper.elems.len() == 1 => {
            parts(&wrapper.elems[0], first_argument(ty).unwrap_or(ty))
        }
        _ => vec![Part { pat, ty }],
    }
}

/// Whether a type is likely to be an ID, judging by its name.
pub(crate) fn is_id(ty: &Type) -> bool {
    match ty {
        Type::Reference(reference) => is_id(&reference.elem),
        _ if is_one_of(ty, &IDS) => true,
        _ => last_segment(ty).is_some_and(|last| last.ident.to_string().ends_with("Id")),
    }
}

const IDS: [&str; 15] = [
    "Uuid", "str", "String", "u8", "u16", "u32", "u64", "u128", "usize", "i8", "i16", "i32", "i64",
    "i128", "isize",
];

/// Whether dropping the value has no effect that a body could rely on.
pub(crate) fn is_plain_data(ty: &Type) -> bool {
    matches!(ty, Type::Reference(_))
        || matches!(ty, Type::Tuple(tuple) if tuple.elems.iter().all(is_plain_data))
        || is_id(ty)
        || is_one_of(ty, &["bool", "char", "f32", "f64", "PhantomData"])
}

/// Whether a web framework fills the value from the request, or clones it from shared state. An
/// `Extension` does not count, since a middleware may put a guard there.
pub(crate) fn is_extractor(ty: &Type) -> bool {
    is_one_of(ty, &["ConnectInfo", "Form", "Json", "Path", "Query", "State", "TypedHeader"])
        && first_argument(ty).is_some()
}

/// Recognises `HashMap`, `BTreeMap`, `IndexMap` and the like, also behind a pointer.
pub(crate) fn is_map(ty: &Type) -> bool {
    match ty {
        Type::Reference(reference) => is_map(&reference.elem),
        _ if is_one_of(ty, &["Arc", "Box", "Json", "Rc"]) => first_argument(ty).is_some_and(is_map),
        _ => last_segment(ty).is_some_and(|last| last.ident.to_string().ends_with("Map")),
    }
}

/// Returns the type and all types inside it, in the order of the source. It does not look into an
/// `impl Trait`.
pub(crate) fn nested(ty: &Type) -> Vec<&Type> {
    struct Collect<'a>(Vec<&'a Type>);

    impl<'a> Visit<'a> for Collect<'a> {
        fn visit_type(&mut self, ty: &'a Type) {
            self.0.push(ty);
            if !matches!(ty, Type::ImplTrait(_)) {
                visit::visit_type(self, ty);
            }
        }
    }

    let mut collect = Collect(Vec::new());
    collect.visit_type(ty);
    collect.0
}

/// Whether a part of the type is left to inference.
pub(crate) fn has_placeholder(ty: &Type) -> bool {
    nested(ty).iter().any(|ty| matches!(ty, Type::Infer(_)))
}

pub(crate) fn is_one_of(ty: &Type, names: &[&str]) -> bool {
    last_segment(ty).is_some_and(|last| names.iter().any(|name| last.ident == name))
}

pub(crate) fn first_argument(ty: &Type) -> Option<&Type> {
    match arguments(ty).first()? {
        GenericArgument::Type(argument) => Some(argument),
        _ => None,
    }
}

/// Returns what stands between the angle brackets after the type's name.
pub(crate) fn arguments(ty: &Type) -> Vec<&GenericArgument> {
    match last_segment(ty).map(|last| &last.arguments) {
        Some(PathArguments::AngleBracketed(arguments)) => arguments.args.iter().collect(),
        _ => Vec::new(),
    }
}

pub(crate) fn last_segment(ty: &Type) -> Option<&PathSegment> {
    let Type::Path(path) = ty else { return None };
    path.path.segments.last()
}
