//! The dashboard, parsed into types for the parts of Grafana's format that it uses.

use std::collections::HashSet;
use std::fs;

use serde::Deserialize;

use super::operations;

/// The columns of Grafana's grid.
const COLUMNS: u32 = 24;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Dashboard {
    uid: String,
    title: String,
    schema_version: u32,
    time: TimeRange,
    templating: Templating,
    panels: Vec<Panel>,
}

#[derive(Debug, Deserialize)]
struct TimeRange {
    from: String,
    to: String,
}

#[derive(Debug, Deserialize)]
struct Templating {
    list: Vec<Variable>,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Variable {
    Datasource { name: String, query: String },
    Query { name: String, datasource: DataSource, query: Query },
}

#[derive(Debug, Deserialize)]
struct Query {
    query: String,
}

#[derive(Debug, Deserialize, PartialEq, Eq)]
struct DataSource {
    #[serde(rename = "type")]
    kind: String,
    uid: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Panel {
    id: u32,
    #[serde(rename = "type")]
    kind: String,
    title: String,
    description: String,
    datasource: DataSource,
    grid_pos: Place,
    field_config: FieldConfig,
    targets: Vec<Target>,
}

#[derive(Debug, Deserialize)]
struct FieldConfig {
    defaults: Defaults,
}

#[derive(Debug, Deserialize)]
struct Defaults {
    unit: String,
}

#[derive(Debug, Clone, Copy, Deserialize)]
struct Place {
    x: u32,
    y: u32,
    w: u32,
    h: u32,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Target {
    ref_id: String,
    datasource: DataSource,
    expr: String,
    legend_format: String,
}

impl Dashboard {
    pub(super) fn read() -> Self {
        let text = fs::read_to_string(operations("dashboard.json")).expect("it is there");
        serde_json::from_str(&text).expect("it has what Grafana needs")
    }

    pub(super) fn queries(&self) -> impl Iterator<Item = String> {
        self.panels.iter().flat_map(|panel| &panel.targets).map(Target::query)
    }

    pub(super) fn check(&self) {
        assert!(!self.uid.is_empty() && self.uid.len() <= 40 && !self.title.is_empty());
        assert!(self.schema_version >= 36, "older ones know data sources by their names");
        assert_eq!((&*self.time.from, &*self.time.to), ("now-1h", "now"));
        let chosen = DataSource { kind: "prometheus".to_owned(), uid: "${datasource}".to_owned() };
        let mut variables = HashSet::from(["__rate_interval"]);
        for variable in &self.templating.list {
            let name = match variable {
                Variable::Datasource { name, query } => {
                    assert_eq!(*query, chosen.kind);
                    name
                }
                Variable::Query { name, datasource, query } => {
                    assert_eq!(*datasource, chosen);
                    assert!(query.query.starts_with("label_values(cache_lock_"), "{query:?}");
                    name
                }
            };
            assert!(variables.insert(name), "two variables are called {name}");
        }
        assert!(variables.contains("datasource"));

        let mut ids = HashSet::new();
        for (number, panel) in self.panels.iter().enumerate() {
            let Panel { id, title, grid_pos: place, .. } = panel;
            assert!(ids.insert(id), "two panels have the id {id}");
            assert!(!title.is_empty() && !panel.description.is_empty(), "{panel:?}");
            assert_eq!((&*panel.kind, &panel.datasource), ("timeseries", &chosen));
            assert!(place.w > 0 && place.h > 0 && place.x + place.w <= COLUMNS, "{title}");
            for other in &self.panels[..number] {
                assert!(!place.overlaps(other.grid_pos), "{title} covers {}", other.title);
            }
            assert!(!panel.field_config.defaults.unit.is_empty(), "{title} has no unit");

            let mut targets = HashSet::new();
            assert!(!panel.targets.is_empty(), "{title}");
            for target in &panel.targets {
                assert!(targets.insert(&target.ref_id), "{title}: two are {}", target.ref_id);
                assert_eq!(target.datasource, chosen);
                assert!(!target.legend_format.is_empty(), "{title} has a query without a legend");
                for (_, rest) in
                    target.expr.match_indices('$').map(|(at, _)| target.expr.split_at(at + 1))
                {
                    let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_');
                    let name = &rest[..end.unwrap_or(rest.len())];
                    assert!(variables.contains(name), "{title}: there is no variable {name}");
                }
            }
        }
    }
}

impl Place {
    fn overlaps(self, other: Self) -> bool {
        let beside = self.x + self.w <= other.x || other.x + other.w <= self.x;
        let below = self.y + self.h <= other.y || other.y + other.h <= self.y;
        !beside && !below
    }
}

impl Target {
    /// The query as Grafana sends it, for all prefixes.
    fn query(&self) -> String {
        self.expr.replace("$__rate_interval", "5s").replace("$prefix", ".*")
    }
}
