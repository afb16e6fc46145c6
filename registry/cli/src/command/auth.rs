//! `auth whoami|can-i`

use registry_proto::v1;

use crate::args::Global;
use crate::args::access::Auth;
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;
use crate::session::{self, NodeScope};

pub(super) async fn auth(args: Auth, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    match args {
        Auth::Whoami => {
            let response = client.who_am_i(v1::WhoAmIRequest {}).await;
            screen.show(&response.map_err(|error| Error::from_call("get your identity", &error))?)?;
            Ok(Exit::Success)
        }
        Auth::CanI { verb, service, namespace, all_namespaces } => {
            let request = v1::CanIRequest {
                verb: verb.into(),
                namespace: namespace.unwrap_or_default(),
                service_name: service.unwrap_or_default(),
                all_namespaces,
            };
            let response = client
                .can_i(request)
                .await
                .map_err(|error| Error::from_call("check the permission", &error))?;
            // A closed pipe counts as success, which must not turn "no" into exit code 0.
            let shown = screen.show(&response);
            if response.allowed { shown.map(|()| Exit::Success) } else { Ok(Exit::Failure) }
        }
    }
}
