//! Dotted paths into a document, such as `seats.1.fence`.

use mongodb::bson::{Bson, Document};

/// The top-level field of a path. Unlike the whole path, it is safe in any projection.
pub(super) fn root(path: &str) -> &str {
    path.split_once('.').map_or(path, |(root, _)| root)
}

pub(super) fn value_at<'d>(document: &'d Document, path: &str) -> Option<&'d Bson> {
    let top = document.get(root(path))?;

    path.split('.').skip(1).try_fold(top, |parent, name| match parent {
        Bson::Array(elements) => elements.get(name.parse::<usize>().ok()?),
        _ => parent.as_document()?.get(name),
    })
}

pub(super) fn crosses_array(document: &Document, path: &str) -> bool {
    let mut parents = path.match_indices('.').map(|(dot, _)| &path[..dot]);
    parents.any(|parent| matches!(value_at(document, parent), Some(Bson::Array(_))))
}
