//! Finds a transaction that the caller commits after the lock is released.

use proc_macro2::{Ident, Span};
use quote::quote;
use syn::{FnArg, GenericArgument, Pat, PatType, Type, ext::IdentExt as _, spanned::Spanned as _};

use crate::{
    args::{Args, uses::names_variable},
    errors::Errors,
    function::Function,
    guess::Guess,
    types,
};

/// The aliases of sqlx, the type of SeaORM, and the session that carries a transaction of MongoDB.
const TRANSACTIONS: [&str; 5] = [
    "PgTransaction",
    "MySqlTransaction",
    "SqliteTransaction",
    "DatabaseTransaction",
    "ClientSession",
];

/// The types of sqlx, Diesel and diesel-async that may be inside a transaction.
const CONNECTIONS: [&str; 7] = [
    "PgConnection",
    "MySqlConnection",
    "SqliteConnection",
    "AnyConnection",
    "MysqlConnection",
    "AsyncPgConnection",
    "AsyncMysqlConnection",
];

/// The crates whose `Transaction` is often written without its lifetime.
const DRIVERS: [&str; 4] = ["rusqlite", "postgres", "tokio_postgres", "deadpool_postgres"];

/// The names of a parameter that say that its connection is inside a transaction.
const NAMES: [&str; 4] = ["tx", "txn", "trx", "transaction"];

const TOO_LATE: &str = "the caller commits this transaction after the lock is released, so the next holder can miss its writes";

pub(super) fn check(args: &Args, function: &Function, errors: &mut Errors) {
    // Such a function fences its writes, excludes no writer, or may run under its caller's lock.
    let uses_guard = args.bind.as_ref().is_some_and(|bind| is_used(bind, function));
    if uses_guard || args.is_shared() || args.reentrant.is_some() {
        return;
    }

    let borrowed = function.inputs.iter().find_map(|(input, _)| match input {
        FnArg::Typed(parameter) if borrows_a_transaction(parameter, function) => Some(parameter),
        _ => None,
    });

    if let Some(parameter) = borrowed {
        errors.guess(
            Guess::BorrowedTransaction,
            parameter.pat.span(),
            format!("{TOO_LATE}; take the pool or client instead, and begin and commit inside this function. A transaction that is nested in the borrowed one commits nothing"),
        );
    } else if let Some(span) = returned_transaction(&function.returns) {
        let message = format!("{TOO_LATE}; commit it inside this function instead of returning it");
        errors.guess(Guess::BorrowedTransaction, span, message);
    }
}

fn is_used(name: &Ident, function: &Function) -> bool {
    let body = &function.body;
    names_variable(quote!(#(#body)*), &name.unraw().to_string())
}

fn borrows_a_transaction(parameter: &PatType, function: &Function) -> bool {
    let Pat::Ident(pattern) = &*parameter.pat else { return false };
    let name = pattern.ident.to_string();

    // A transaction that the body does not use has none of its writes.
    if name.starts_with('_') && !is_used(&pattern.ident, function) {
        return false;
    }

    let Some(ty) = referent(&parameter.ty, false) else { return false };
    is_transaction(ty) || (types::is_one_of(ty, &CONNECTIONS) && NAMES.contains(&&*name))
}

fn returned_transaction(returns: &Type) -> Option<Span> {
    let transaction = types::nested(returns).into_iter().rfind(|ty| is_transaction(ty))?;
    Some(types::last_segment(transaction)?.ident.span())
}

fn is_transaction(ty: &Type) -> bool {
    let Type::Path(path) = ty else { return false };
    let is_of_driver = DRIVERS.iter().any(|driver| path.path.segments[0].ident == driver);

    // Without a lifetime or the name of a driver, a `Transaction` is more likely a payment.
    types::is_one_of(ty, &TRANSACTIONS)
        || (types::is_one_of(ty, &["Transaction"]) && (has_lifetime(ty) || is_of_driver))
}

/// The type behind one or more references. It looks into an `Option`.
fn referent(ty: &Type, is_borrowed: bool) -> Option<&Type> {
    match ty {
        Type::Group(group) => referent(&group.elem, is_borrowed),
        Type::Paren(paren) => referent(&paren.elem, is_borrowed),
        Type::Reference(reference) => referent(&reference.elem, true),
        _ if types::is_one_of(ty, &["Option"]) => referent(types::first_argument(ty)?, is_borrowed),
        _ => is_borrowed.then_some(ty),
    }
}

fn has_lifetime(ty: &Type) -> bool {
    matches!(types::arguments(ty).first(), Some(GenericArgument::Lifetime(_)))
}

#[cfg(test)]
mod tests {
    use quote::quote;

    use crate::cache_lock_at;

    fn refuses_function(arguments: &str, item: &str) -> bool {
        let arguments = format!(r#"prefix = "wallet", key = "{{id}}", {arguments}"#);

        let [arguments, item] = [&arguments, item].map(|text| text.parse().expect("it has tokens"));
        let expanded = cache_lock_at(arguments, item, quote!(::cache_lock)).to_string();

        let is_refused = expanded.contains("compile_error");
        assert_eq!(is_refused, expanded.contains("after the lock is released"), "{expanded}");
        is_refused
    }

    fn refuses(arguments: &str, parameter: &str) -> bool {
        refuses_function(
            arguments,
            &format!("async fn add(id: i64, {parameter}) -> Done {{ Ok(()) }}"),
        )
    }

    #[test]
    fn transaction_is_refused_only_if_it_is_borrowed() {
        for ty in [
            "Transaction<'_, Postgres>",
            "sqlx::Transaction<'static, sqlx::MySql>",
            "tokio_postgres::Transaction<'a>",
            "deadpool_postgres::Transaction<'_>",
            "PgTransaction<'_>",
            "sqlx::MySqlTransaction<'_>",
            "SqliteTransaction<'static>",
            "sea_orm::DatabaseTransaction",
            "rusqlite::Transaction",
            "::postgres::Transaction",
            "mongodb::ClientSession",
        ] {
            for reference in ["&", "&mut ", "&'a mut ", "&mut &mut "] {
                assert!(refuses("", &format!("db: {reference}{ty}")), "{reference}{ty}");
            }

            assert!(refuses("", &format!("db: Option<&mut {ty}>")), "{ty}");
            assert!(refuses("", &format!("db: &mut std::option::Option<{ty}>")), "{ty}");

            assert!(!refuses("", &format!("tx: Option<{ty}>")), "{ty}");
            assert!(!refuses("", &format!("mut tx: {ty}")), "{ty}");
            assert!(!refuses("", &format!("_tx: &{ty}")), "{ty}");
        }
    }

    #[test]
    fn connection_is_refused_only_under_the_name_of_a_transaction() {
        for ty in ["PgConnection", "diesel_async::AsyncPgConnection"] {
            for name in ["tx", "mut txn", "trx", "transaction"] {
                assert!(refuses("", &format!("{name}: &mut {ty}")), "{name}: {ty}");
                assert!(!refuses("", &format!("{name}: {ty}")), "{name}: {ty}");
            }

            for name in ["conn", "session", "ctx", "_"] {
                assert!(!refuses("", &format!("{name}: &mut {ty}")), "{name}: {ty}");
            }
        }
    }

    #[test]
    fn returned_transaction_is_refused() {
        let returning =
            |ty| refuses_function("", &format!("async fn add(id: i64) -> Result<{ty}, E> {{}}"));

        for ty in ["PgTransaction<'static>", "(u64, Transaction<'_, Postgres>)", "ClientSession"] {
            assert!(returning(ty), "{ty}");
        }
        for ty in ["Transaction", "Vec<billing::Transaction>", "PgConnection"] {
            assert!(!returning(ty), "{ty}");
        }
    }

    #[test]
    fn bound_guard_excuses_a_transaction_only_if_the_body_uses_it() {
        let with_body = |body| {
            let item = format!("async fn add(id: i64, tx: &mut PgConnection) -> Done {{ {body} }}");
            refuses_function("bind = lock", &item)
        };

        for body in ["write(tx, lock.token())", "write(tx, lock)", r#"query!("..", lock.token())"#]
        {
            assert!(!with_body(body), "{body}");
        }
        for body in ["write(tx)", "write(tx, CACHE.lock())", r#"write(tx, "lock")"#] {
            assert!(with_body(body), "{body}");
        }
    }

    #[test]
    fn other_types_are_accepted() {
        for ty in [
            "&PgPool",
            "&Pool<Postgres>",
            "&DatabaseConnection",
            "&Transaction",
            "Option<&Transaction>",
            "&billing::Transaction",
            "&mut Transaction<Pending>",
            "&[Transaction<'_>]",
            "&mpsc::Sender<Transaction<'static>>",
        ] {
            assert!(!refuses("", &format!("tx: {ty}")), "{ty}");
        }
    }

    #[test]
    fn some_arguments_excuse_a_transaction() {
        let parameter = "tx: &mut PgConnection";

        for arguments in ["allow(borrowed_transaction)", "read", "permits = 4", "reentrant"] {
            assert!(!refuses(arguments, parameter), "{arguments}");
        }
        for arguments in ["bind = lock", "fair", "when = id > 0", r#"timeout = "5s""#] {
            assert!(refuses(arguments, parameter), "{arguments}");
        }
    }
}
