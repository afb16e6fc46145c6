//! `quota set|list|delete`

use registry_proto::internal::{
    ListQuotasRequest, ListQuotasResponse, NamespaceQuota, SetQuotaRequest, SetQuotaResponse,
};

use crate::admin::{Admin, Effect};
use crate::args::Global;
use crate::args::access::{Quota, SetQuota};
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;

const RESPONSE: &str = "registry.internal.v1.SetQuotaResponse";

pub(super) async fn quota(args: &Quota, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let (Quota::Set(SetQuota { access, .. }) | Quota::List(access) | Quota::Delete { access, .. }) = args;
    let mut admin = Admin::open(access, global, screen).await?;
    match args {
        Quota::List(_) => screen.show(&list(&mut admin, "list quotas").await?)?,
        Quota::Set(args) => {
            let action = format!("set the quota of {}", args.name);
            let mut quotas =
                list(&mut admin, &action).await?.quotas.into_iter().filter_map(|usage| usage.quota);
            let current = quotas.find(|quota| quota.namespace == args.name).unwrap_or_default();
            let quota = NamespaceQuota {
                namespace: args.name.clone(),
                instances: args.instances.unwrap_or(current.instances),
                bytes: args.bytes.unwrap_or(current.bytes),
                watches: args.watches.unwrap_or(current.watches),
            };
            screen.show_change(
                RESPONSE,
                &set(&mut admin, &action, quota).await?,
                "set the quota of",
                &args.name,
            )?;
        }
        Quota::Delete { name, .. } => {
            let action = format!("delete the quota of {name}");
            let unlimited = NamespaceQuota { namespace: name.clone(), ..Default::default() };
            let response = set(&mut admin, &action, unlimited).await?;
            if !response.changed {
                return Err(Error::new(
                    Exit::NotFound,
                    action,
                    "quota not found",
                    "`quota list` shows the quotas",
                ));
            }
            screen.show_change(RESPONSE, &response, "deleted the quota of", name)?;
        }
    }
    Ok(Exit::Success)
}

async fn list(admin: &mut Admin, action: &str) -> Result<ListQuotasResponse, Error> {
    admin
        .access(action, Effect::Reads, ListQuotasRequest {}, async |api, call| api.list_quotas(call).await)
        .await
}

async fn set(admin: &mut Admin, action: &str, quota: NamespaceQuota) -> Result<SetQuotaResponse, Error> {
    let request = SetQuotaRequest { quota: Some(quota) };
    admin.access(action, Effect::Changes, request, async |api, call| api.set_quota(call).await).await
}
