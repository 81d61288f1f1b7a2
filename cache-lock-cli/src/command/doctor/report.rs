//! Collects and prints the findings of `cache-lock doctor`.

use std::{collections::BTreeMap, fmt::Write as _};

use serde::Serialize;
use serde_json::Value;

use super::problem::{Problem, Severity};
use crate::command::text::{Shown, aligned};

#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// The server's address, without the password.
    server: String,
    findings: Vec<Finding>,
    unseen: Vec<Unseen>,
    /// The server's statistics. Each name includes its unit.
    figures: Figures,
    /// The statistics of each node of a cluster.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    nodes: BTreeMap<String, Figures>,
    /// The node that is being checked.
    #[serde(skip)]
    pub(super) node: Option<String>,
    #[serde(skip)]
    ignored: Vec<Problem>,
}

type Figures = BTreeMap<&'static str, Value>;

/// A problem that was found on this server.
#[derive(Debug, Serialize)]
struct Finding {
    severity: Severity,
    problem: String,
    /// The evidence for the problem.
    fact: String,
    advice: &'static str,
}

/// A check that could not be run.
#[derive(Debug, Serialize)]
struct Unseen {
    what: &'static str,
    why: String,
}

impl Report {
    pub(super) fn new(server: &str, ignored: &[Problem]) -> Self {
        Self {
            server: server.to_owned(),
            findings: Vec::new(),
            unseen: Vec::new(),
            figures: BTreeMap::new(),
            nodes: BTreeMap::new(),
            node: None,
            ignored: ignored.to_vec(),
        }
    }

    pub(super) fn find(&mut self, problem: Problem, fact: impl Into<String>) {
        if self.ignored.contains(&problem) {
            return;
        }
        let (severity, advice) = problem.row();
        let finding = Finding {
            severity,
            problem: problem.name(),
            fact: self.about_node(fact.into()),
            advice,
        };
        // Findings are sorted by severity, the worst first.
        let place = self.findings.partition_point(|other| other.severity <= severity);
        self.findings.insert(place, finding);
    }

    pub(super) fn miss(&mut self, what: &'static str, why: impl ToString) {
        self.unseen.push(Unseen { what, why: self.about_node(why.to_string()) });
    }

    pub(super) fn figure(&mut self, name: &'static str, value: impl Into<Value>) {
        let figures = match &self.node {
            Some(node) => self.nodes.entry(node.clone()).or_default(),
            None => &mut self.figures,
        };
        figures.insert(name, value.into());
    }

    fn about_node(&self, text: String) -> String {
        self.node.as_ref().map_or(text.clone(), |node| format!("{node}: {text}"))
    }

    pub(super) fn has(&self, problem: Problem) -> bool {
        self.findings.iter().any(|finding| finding.problem == problem.name())
    }

    /// The severity of the worst finding.
    pub(super) fn worst(&self) -> Option<Severity> {
        self.findings.first().map(|finding| finding.severity)
    }

    pub(super) fn text(&self) -> String {
        let mut text = format!("{}\n\n", self.server);
        for Finding { severity, problem, fact, advice } in &self.findings {
            let _ = writeln!(text, "{severity}: {} [{problem}]\n  {advice}", Shown(fact));
        }
        if self.findings.is_empty() {
            text += "no problem was found\n";
        }
        for Unseen { what, why } in &self.unseen {
            let _ = writeln!(text, "not checked: {what} ({})", Shown(why));
        }
        text += &listed(&self.figures);
        for (node, figures) in &self.nodes {
            let _ = writeln!(text, "{node}{}", listed(figures));
        }
        text
    }
}

fn listed(figures: &Figures) -> String {
    let mut text = "\n".to_owned();
    for (name, value) in figures {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let _ = writeln!(text, "{}\t{value}", name.replace('_', " "));
    }
    aligned(&text)
}
