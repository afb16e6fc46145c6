//! The inputs from which all others are made: valid messages of every kind, about things that [`state`] has.
//!
//! [`state`]: crate::targets::state

use std::fs;
use std::path::Path;

use prost::Message;

use crate::targets::chunks;

mod access;
mod backup;
mod checks;
mod client;
mod configuration;
mod consul;
mod dns;
mod node;
mod stored;

/// Name and content of an input.
type Seed = (String, Vec<u8>);

/// With `REWRITE=1`: writes the valid inputs of a target anew. Those that were found stay.
pub(crate) fn write(folder: &Path, target: &str) {
    if std::env::var_os("REWRITE").is_none() {
        return;
    }
    let seeds = match target {
        "backup" => backup::files(),
        "client_request" => [client::requests(), access::client_requests(), checks::requests()].concat(),
        "node_request" => [node::requests(), node::by_hand(), access::admin_requests()].concat(),
        "log_segments" => stored::segments(),
        "log_entry" => stored::entries(),
        "snapshot" => stored::snapshots(),
        "configuration" => configuration::files(),
        "consul_body" => consul::bodies(),
        "consul_url" => consul::urls(),
        "consul_filter" => consul::filters(),
        "dns_query" => dns::queries(),
        other => panic!("{other} has no inputs"),
    };
    fs::create_dir_all(folder).expect("the folder is ours");
    for file in fs::read_dir(folder).expect("it is there") {
        let path = file.expect("it is there").path();
        if path.extension().is_some_and(|extension| extension == "valid") {
            fs::remove_file(path).expect("it is ours");
        }
    }
    for (name, input) in seeds {
        fs::write(folder.join(format!("{name}.valid")), input).expect("the folder is ours");
    }
}

/// A request of `METHOD`, or of `METHOD.WHAT` if there are several.
fn request(service: &str, name: &str, message: &impl Message) -> Seed {
    let method = name.split('.').next().expect("a name");
    let path = format!("{service}/{method}");
    (name.to_owned(), chunks::join([path.as_bytes(), &message.encode_to_vec()]))
}
