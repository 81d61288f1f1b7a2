//! Keeps the grouping of a `$x:expr` from `macro_rules!`.
//!
//! Such a fragment arrives between invisible delimiters, which rustc ignores in the output of an
//! attribute (rust-lang/rust#67062). So `$price * 3` would mean `100 + 20 * 3`. This works on tokens,
//! since the arguments of a macro call in the body have no syntax tree.

use proc_macro2::{Delimiter, Group, Spacing, Span, TokenStream, TokenTree};
use syn::{Expr, ExprUnary, UnOp};

/// Puts parentheses around each fragment that a neighbouring operator would split.
pub(crate) fn keep(tokens: TokenStream) -> TokenStream {
    with_parentheses(tokens.clone()).unwrap_or(tokens)
}

/// Like `keep`, but also removes the remaining invisible delimiters between the attribute's
/// arguments, so that `timeout = $time` is read like a value that is written there.
pub(crate) fn keep_in_arguments(tokens: TokenStream) -> TokenStream {
    let without_delimiters = |token| match token {
        TokenTree::Group(group) if group.delimiter() == Delimiter::None => {
            keep_in_arguments(group.stream())
        }
        other => other.into(),
    };

    keep(tokens).into_iter().flat_map(without_delimiters).collect()
}

/// Returns `None` if nothing changes, since a rebuilt group loses the spans of its two delimiters.
fn with_parentheses(tokens: TokenStream) -> Option<TokenStream> {
    let mut tokens = Vec::from_iter(tokens);
    let mut has_changed = false;

    for index in 0..tokens.len() {
        if let TokenTree::Group(group) = &tokens[index]
            && let Some(rebuilt) = rebuilt(group, &tokens[..index], &tokens[index + 1..])
        {
            tokens[index] = rebuilt.into();
            has_changed = true;
        }
    }

    has_changed.then(|| tokens.into_iter().collect())
}

fn rebuilt(group: &Group, before: &[TokenTree], after: &[TokenTree]) -> Option<Group> {
    let inside = with_parentheses(group.stream());

    if group.delimiter() == Delimiter::None && would_split(group, before, after) {
        let mut rebuilt = Group::new(Delimiter::Parenthesis, inside.unwrap_or(group.stream()));
        // With the macro's hygiene, needless parentheses cause no lint.
        rebuilt.set_span(group.span().resolved_at(Span::mixed_site()));
        return Some(rebuilt);
    }

    let mut rebuilt = Group::new(group.delimiter(), inside?);
    rebuilt.set_span(group.span());
    Some(rebuilt)
}

/// A type or a pattern may parse as an expression too, and parentheses do not change its meaning.
fn would_split(fragment: &Group, before: &[TokenTree], after: &[TokenTree]) -> bool {
    let Ok(expr) = syn::parse2(fragment.stream()) else { return false };
    let is_called_or_indexed = matches!(after, [TokenTree::Group(group), ..]
        if matches!(group.delimiter(), Delimiter::Parenthesis | Delimiter::Bracket));

    match expr {
        // A negative literal may be the bound of a range pattern or a const argument, where
        // parentheses are an error. Only a method binds more tightly than its sign.
        Expr::Unary(ExprUnary { op: UnOp::Neg(_), expr, .. }) if matches!(*expr, Expr::Lit(_)) => {
            matches!(after, [TokenTree::Punct(dot), TokenTree::Ident(_), ..] if dot.as_char() == '.')
        }
        Expr::Binary(_)
        | Expr::Cast(_)
        | Expr::Closure(_)
        | Expr::Range(_)
        | Expr::RawAddr(_)
        | Expr::Reference(_)
        | Expr::Unary(_) => {
            ends_in_operator(before) || starts_with_operator(after) || is_called_or_indexed
        }
        // At the start of a statement, these would end that statement.
        Expr::If(_) | Expr::Match(_) => starts_with_operator(after),
        // Before arguments, a field would become a method.
        Expr::Field(_) => is_called_or_indexed,
        _ => false,
    }
}

fn ends_in_operator(tokens: &[TokenTree]) -> bool {
    match tokens {
        [.., TokenTree::Punct(first), TokenTree::Punct(last)]
            if first.spacing() == Spacing::Joint =>
        {
            !matches!((first.as_char(), last.as_char()), ('=' | '-', '>') | (_, ',' | ';' | ':'))
        }
        [.., TokenTree::Punct(last)] => !matches!(last.as_char(), ',' | ';' | ':' | '='),
        [.., TokenTree::Punct(_), TokenTree::Ident(last)] => last == "mut",
        _ => false,
    }
}

fn starts_with_operator(tokens: &[TokenTree]) -> bool {
    match tokens {
        [TokenTree::Punct(first), TokenTree::Punct(second), ..] if first.as_char() == '=' => {
            first.spacing() == Spacing::Joint && second.as_char() == '='
        }
        [TokenTree::Punct(first), ..] => !matches!(first.as_char(), ',' | ';' | ':' | '=' | '#'),
        [TokenTree::Ident(first), ..] => first == "as",
        _ => false,
    }
}
