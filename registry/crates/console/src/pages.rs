//! The pages, and the layout around them.

pub(crate) mod cluster;
pub(crate) mod confirm;
pub(crate) mod history;
pub(crate) mod instance;
pub(crate) mod service;
pub(crate) mod services;

use askama::Template;
use http::StatusCode;
use registry_proto::v1::SecurityMode;
use registry_state::ServiceKey;

use crate::query::{link, url};
use crate::widgets::{Badge, Icon};
use crate::{Catalog, Problem, Settings, Staleness};

#[derive(Default)]
pub(crate) struct Page {
    pub(crate) status: StatusCode,
    pub(crate) title: String,
    /// The label and URL of each ancestor.
    pub(crate) crumbs: Vec<(String, String)>,
    /// The output of a template.
    pub(crate) html: String,
    /// Whether the script refreshes the page.
    pub(crate) is_live: bool,
    pub(crate) subject: String,
    pub(crate) staleness: Option<Staleness>,
    pub(crate) notice: Option<Badge>,
}

impl Page {
    fn new(title: &str, content: &impl Template) -> Result<Self, Problem> {
        let html = content.render().map_err(Problem::internal)?;
        Ok(Self { title: title.to_owned(), html, is_live: true, ..Self::default() })
    }

    /// Adds the caller's identity and the age of the data.
    pub(crate) fn read_from(self, catalog: &dyn Catalog) -> Self {
        Self { subject: catalog.subject().to_owned(), staleness: catalog.staleness(), ..self }
    }

    fn under_namespace(mut self, key: &ServiceKey) -> Self {
        self.crumbs.push(("Services".to_owned(), url("", [])));
        self.crumbs.push((key.namespace.to_string(), url("", [("namespace", key.namespace.as_str())])));
        self
    }

    fn under_service(self, key: &ServiceKey) -> Self {
        let mut page = self.under_namespace(key);
        page.crumbs.push((key.name.to_string(), link("service", key, "")));
        page
    }

    fn not_found_if(self, is_missing: bool) -> Self {
        Self { status: if is_missing { StatusCode::NOT_FOUND } else { self.status }, ..self }
    }
}

#[derive(Template)]
#[template(path = "layout.html")]
pub(crate) struct Layout<'a> {
    pub(crate) page: &'a Page,
    pub(crate) settings: &'a Settings,
    pub(crate) path: &'a str,
    pub(crate) can_sign_in: bool,
    pub(crate) has_session: bool,
}

#[derive(Template)]
#[template(path = "sign_in.html")]
struct SignIn<'a> {
    next: &'a str,
    problem: Option<&'a Problem>,
}

pub(crate) fn sign_in(next: &str, problem: Option<&Problem>) -> Result<Page, Problem> {
    Ok(Page { is_live: false, ..Page::new("Sign in", &SignIn { next, problem })? })
}

pub(crate) fn problem(problem: &Problem) -> Result<Page, Problem> {
    Ok(Page { status: problem.status, is_live: problem.is_transient(), ..Page::new(problem.title, problem)? })
}
