//! Maps requests to pages and actions.

use std::sync::Arc;

use askama::Template;
use http::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION, SET_COOKIE};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use registry_proto::v1::{ErrorReason, SecurityMode};
use registry_state::ServiceKey;
use tokio::sync::{Mutex, Semaphore};

use crate::action::{self, Action, Form};
use crate::pages::{self, Layout, Page};
use crate::query::{Query, link};
use crate::session::{self, SignInForm};
use crate::{Backend, Catalog, Problem, security};

/// Pages that may wait to be rendered. Each holds a state and one of the node's read permits.
const PENDING_PAGES: usize = 32;

/// The console's configuration.
#[derive(Debug)]
pub struct Settings {
    /// The name of this node.
    pub node_id: String,
    /// The security mode of this node.
    pub mode: SecurityMode,
    /// Public DNS names by which browsers may reach the console.
    pub allowed_hosts: Vec<String>,
}

/// The console of one node.
#[derive(Debug)]
pub struct Console {
    settings: Settings,
    pending: Semaphore,
    /// Pages scan the state. Rendering one at a time limits them to one core.
    rendering: Arc<Mutex<()>>,
}

enum Reply {
    Page(Page),
    Asset(&'static str, &'static str),
    Redirect { location: String, cookie: Option<String> },
}

impl Console {
    /// Creates a console.
    pub fn new(settings: Settings) -> Self {
        Self { settings, pending: Semaphore::new(PENDING_PAGES), rendering: Arc::default() }
    }

    /// Responds to a request for `/` or a path under `/ui`.
    pub async fn respond(&self, backend: impl Backend, request: &Parts, body: &[u8]) -> Response<String> {
        let allowed = &self.settings.allowed_hosts;
        let mut response = if security::authority(request)
            .is_some_and(|name| security::is_allowed_host(name.host(), allowed))
        {
            let result = self.serve(backend, request, body).await;
            result.unwrap_or_else(|problem| plain(problem.status, problem.message))
        } else {
            let message =
                "This host name is not allowed. Add it to console.allowed_hosts, or use an IP address.\n";
            plain(StatusCode::MISDIRECTED_REQUEST, message.to_owned())
        };
        for (name, value) in security::HEADERS {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }

    /// In Strict mode, the only plaintext that the listener admits is loopback traffic to a development cluster.
    fn accepts_tokens(&self, backend: &impl Backend) -> bool {
        backend.is_encrypted() || self.settings.mode == SecurityMode::Strict
    }

    async fn serve(
        &self,
        mut backend: impl Backend,
        request: &Parts,
        body: &[u8],
    ) -> Result<Response<String>, Problem> {
        let can_sign_in = self.accepts_tokens(&backend) && !request.headers.contains_key(AUTHORIZATION);
        let session = session::authorization(request).filter(|_| can_sign_in);
        let has_session = session.is_some();
        if let Some(authorization) = session {
            backend = backend.with_authorization(authorization);
        }
        let reply = match self.route(&backend, request, body).await {
            Ok(reply) => reply,
            Err(problem) if problem.status == StatusCode::UNAUTHORIZED && can_sign_in => {
                let next = request.uri.path_and_query().map_or("/ui/", |path| path.as_str());
                let page = pages::sign_in(next, has_session.then_some(&problem))?;
                Reply::Page(Page { status: problem.status, ..page })
            }
            Err(problem) => Reply::Page(pages::problem(&problem)?),
        };
        let response = Response::builder();
        let response = match reply {
            Reply::Page(page) => {
                let path = request.uri.path();
                let layout = Layout { page: &page, settings: &self.settings, path, can_sign_in, has_session };
                let html = layout.render().map_err(Problem::internal)?;
                response.status(page.status).header(CONTENT_TYPE, "text/html; charset=utf-8").body(html)
            }
            Reply::Asset(kind, text) => response.header(CONTENT_TYPE, kind).body(text.to_owned()),
            Reply::Redirect { location, cookie } => {
                let mut response = response.status(StatusCode::SEE_OTHER).header(LOCATION, location);
                if let Some(cookie) = cookie {
                    response = response.header(SET_COOKIE, cookie);
                }
                response.body(String::new())
            }
        };
        response.map_err(Problem::internal)
    }

    async fn route(&self, backend: &impl Backend, request: &Parts, body: &[u8]) -> Result<Reply, Problem> {
        let home = |cookie| Reply::Redirect { location: "/ui/".to_owned(), cookie };
        let Some(route) = request.uri.path().strip_prefix("/ui/") else { return Ok(home(None)) };
        let query = Query::parse(request.uri.query().unwrap_or_default())?;
        if route == "sign-in" && !self.accepts_tokens(backend) {
            return Err(Problem::new(
                StatusCode::FORBIDDEN,
                "Sign-in needs TLS",
                "This connection is not encrypted.",
            ));
        }
        if request.method != Method::POST {
            return self.get(backend, route, query).await;
        }
        if !security::is_same_origin(request) {
            let message = "The form was not sent from this console, so nothing was changed.";
            return Err(Problem::new(StatusCode::FORBIDDEN, "Cross-site request refused", message));
        }
        match route {
            "sign-in" => sign_in(backend, request, body).await,
            "sign-out" => Ok(home(Some(session::expired_cookie(request)))),
            _ => submit(backend, action_of(route)?, &query, body).await,
        }
    }

    async fn get(&self, backend: &impl Backend, route: &str, query: Query) -> Result<Reply, Problem> {
        let page = match route {
            "console.css" => return Ok(Reply::Asset("text/css", include_str!("../assets/console.css"))),
            "console.js" => return Ok(Reply::Asset("text/javascript", include_str!("../assets/console.js"))),
            "icon.svg" => return Ok(Reply::Asset("image/svg+xml", include_str!("../assets/icon.svg"))),
            "sign-in" => pages::sign_in("/ui/", None)?,
            "" => self.render(backend, None, query, pages::services::render).await?,
            "service" => self.render(backend, Some(query.key()?), query, pages::service::render).await?,
            "history" => self.render(backend, Some(query.key()?), query, pages::history::render).await?,
            "instance" => self.render(backend, Some(query.key()?), query, pages::instance::render).await?,
            "cluster" => {
                let page = pages::cluster::render(&backend.cluster_status().await?)?;
                match backend.read(None).await {
                    Ok(catalog) => page.read_from(&*catalog),
                    // A node that cannot serve reads still reports its status.
                    Err(_) => page,
                }
            }
            _ => {
                let action = action_of(route)?;
                let render = move |catalog: &dyn Catalog, query: &Query| {
                    pages::confirm::render(action, catalog, query)
                };
                self.render(backend, Some(query.key()?), query, render).await?
            }
        };
        Ok(Reply::Page(page))
    }

    /// Reads the state and renders a page from it, off the threads that serve clients.
    async fn render(
        &self,
        backend: &impl Backend,
        service: Option<ServiceKey>,
        query: Query,
        render: impl FnOnce(&dyn Catalog, &Query) -> Result<Page, Problem> + Send + 'static,
    ) -> Result<Page, Problem> {
        let catalog = backend.read(service.as_ref()).await?;
        let busy = |_| Problem::from_api(Some(ErrorReason::Overloaded), "The console is busy.".to_owned());
        let _pending = self.pending.try_acquire().map_err(busy)?;
        let turn = self.rendering.clone().lock_owned().await;
        let task = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            Ok(Page {
                notice: action::notice(&query.done),
                ..render(&*catalog, &query)?.read_from(&*catalog)
            })
        });
        task.await.map_err(Problem::internal)?
    }
}

fn action_of(route: &str) -> Result<Action, Problem> {
    let message = "The console has no page at this address.";
    Action::from_route(route).ok_or_else(|| Problem::new(StatusCode::NOT_FOUND, "Page not found", message))
}

async fn sign_in(backend: &impl Backend, request: &Parts, body: &[u8]) -> Result<Reply, Problem> {
    let form: SignInForm = serde_urlencoded::from_bytes(body).map_err(Problem::invalid)?;
    match async { backend.with_authorization(form.authorization()?).authenticate().await }.await {
        Ok(()) => Ok(Reply::Redirect {
            location: form.next().to_owned(),
            cookie: Some(form.cookie(request, backend.is_encrypted())),
        }),
        Err(problem) => {
            Ok(Reply::Page(Page { status: problem.status, ..pages::sign_in(form.next(), Some(&problem))? }))
        }
    }
}

async fn submit(
    backend: &impl Backend,
    action: Action,
    query: &Query,
    body: &[u8],
) -> Result<Reply, Problem> {
    let key = query.key()?;
    let form: Form = serde_urlencoded::from_bytes(body).map_err(Problem::invalid)?;
    match async { backend.apply(action.command(&key, &query.instance, &form)?).await }.await {
        Ok(outcome) => {
            let location = format!("{}&done={}", link("service", &key, ""), action.done(outcome));
            Ok(Reply::Redirect { location, cookie: None })
        }
        Err(problem) if problem.status == StatusCode::UNAUTHORIZED => Err(problem),
        Err(problem) => pages::confirm::page(action, query, &form, Some(&problem)).map(Reply::Page),
    }
}

fn plain(status: StatusCode, message: String) -> Response<String> {
    let mut response = Response::new(message);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
