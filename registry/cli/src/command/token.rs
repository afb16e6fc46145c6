//! `token create|list|revoke`

use registry_proto::internal as api;

use crate::admin::{Admin, Effect};
use crate::args::Global;
use crate::args::access::Token;
use crate::args::instance::proto_duration;
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;

pub(super) async fn token(args: Token, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let (Token::Create { access, .. } | Token::List(access) | Token::Revoke { access, .. }) = &args;
    let mut admin = Admin::open(access, global, screen).await?;
    match args {
        Token::Create { name, ttl, .. } => {
            let action = format!("create token {name}");
            let request = api::CreateTokenRequest { name, ttl: ttl.map(proto_duration) };
            let created = admin
                .access(&action, Effect::Changes, request, async |api, call| api.create_token(call).await);
            screen.show(&created.await.map_err(|error| match error.exit {
                Exit::Unknown => error.with_hint("if `token list` shows it, revoke it and create it again"),
                _ => error,
            })?)?;
        }
        Token::List(_) => {
            let request = api::ListTokensRequest {};
            let tokens = admin
                .access("list tokens", Effect::Reads, request, async |api, call| api.list_tokens(call).await);
            screen.show(&tokens.await?)?;
        }
        Token::Revoke { name, .. } => {
            let action = format!("revoke token {name}");
            let request = api::RevokeTokenRequest { name: name.clone() };
            let response = admin
                .access(&action, Effect::Changes, request, async |api, call| api.revoke_token(call).await)
                .await?;
            if !response.revoked {
                return Err(Error::new(
                    Exit::NotFound,
                    action,
                    "token not found",
                    "`token list` shows the names",
                ));
            }
            screen.show_change(
                "registry.internal.v1.RevokeTokenResponse",
                &response,
                "revoked token",
                &name,
            )?;
        }
    }
    Ok(Exit::Success)
}
