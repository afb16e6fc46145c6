//! The table of write RPCs. The [`Write`] implementations and every dispatch on [`WriteMethod`] derive from it.

use bytes::Bytes;
use registry_proto::internal::{self, WriteMethod};
use registry_proto::v1;
use registry_state::Reply;

use super::{Write, Writer};
use crate::error::Error;
use crate::model::convert::{self, Checked};
use crate::service::Caller;
use crate::service::admission::Class;
use crate::service::forward::Forwarded;

/// Code that is generic over the request type, for [`visit_request_type`].
pub(crate) trait WriteVisitor {
    type Output;

    fn visit<W: Write + Send + 'static>(self) -> Self::Output;
}

/// Each row is named after its [`WriteMethod`] variant, which is also the name of the RPC.
///
/// | Column | Content |
/// |---|---|
/// | `request`, `response` | The message types |
/// | `class` | The load-shedding [`Class`] |
/// | `validate` | The function for [`Write::validate`] |
/// | `respond` | The function for [`Write::response`] |
/// | `header_field` | The response's header field, if it has one |
/// | `request_id_field` | The request's ID field, if it has one |
/// | `actor` | The function for [`Write::actor_mut`], if the request names an actor |
macro_rules! write_rpcs {
    ($($method:ident {
        request: $request:ty,
        response: $response:ty,
        class: $class:ident,
        validate: $validate:expr,
        respond: $respond:expr,
        $(header_field: $header:ident,)?
        $(request_id_field: $request_id:ident,)?
        $(actor: $actor:expr,)?
    })*) => {
        $(impl Write for $request {
            type Response = $response;
            const METHOD: WriteMethod = WriteMethod::$method;
            const CLASS: Class = Class::$class;

            fn check(self) -> Result<Checked, Error> {
                let validate: fn(Self) -> Result<Checked, Error> = $validate;
                validate(self)
            }

            fn answer(reply: &Reply) -> Result<Self::Response, Error> {
                let respond: fn(&Reply) -> Result<Self::Response, Error> = $respond;
                respond(reply)
            }

            fn head(_response: &mut Self::Response, _header: v1::ResponseHeader) {
                $(_response.$header = Some(_header);)?
            }

            $(fn request_id_mut(&mut self) -> Option<&mut v1::RequestId> {
                self.$request_id.as_mut()
            })?

            $(fn actor_mut(&mut self) -> Option<&mut String> {
                let actor: fn(&mut Self) -> Option<&mut String> = $actor;
                actor(self)
            })?
        })*

        /// The name of the RPC.
        pub(crate) fn method_name(method: WriteMethod) -> &'static str {
            match method {
                $(WriteMethod::$method => stringify!($method),)*
                WriteMethod::Unspecified => "Unspecified",
            }
        }

        /// The write RPC with this name, if there is one.
        pub(crate) fn method_named(name: &str) -> Option<WriteMethod> {
            match name {
                $(stringify!($method) => Some(WriteMethod::$method),)*
                _ => None,
            }
        }

        /// Calls `visitor` with the request type of `method`. Returns `None` for `Unspecified`.
        pub(crate) fn visit_request_type<V: WriteVisitor>(method: WriteMethod, visitor: V) -> Option<V::Output> {
            match method {
                $(WriteMethod::$method => Some(visitor.visit::<$request>()),)*
                WriteMethod::Unspecified => None,
            }
        }

        impl Writer {
            /// Applies a forwarded write as the request type of `method`. A visitor would have to box the future.
            pub(super) async fn dispatch_forwarded(
                &self,
                method: WriteMethod,
                request: Bytes,
                caller: &Caller,
            ) -> Result<Forwarded, Error> {
                match method {
                    $(WriteMethod::$method => self.apply_forwarded::<$request>(request, caller).await,)*
                    WriteMethod::Unspecified => {
                        Err(Error::Unimplemented("the leader does not support this request: upgrade it"))
                    }
                }
            }
        }
    };
}

write_rpcs! {
    Register {
        request: v1::ServiceRegisterRequest,
        response: v1::ServiceRegisterResponse,
        class: Register,
        validate: convert::register,
        respond: convert::register_response,
        header_field: header,
        request_id_field: request_id,
    }
    BatchRegister {
        request: v1::BatchRegisterRequest,
        response: v1::BatchRegisterResponse,
        class: Register,
        validate: convert::batch_register,
        respond: convert::batch_response,
        header_field: header,
        request_id_field: request_id,
    }
    Deregister {
        request: v1::ServiceDeregisterRequest,
        response: v1::ServiceDeregisterResponse,
        class: Relief,
        validate: |request| convert::deregister(&request),
        respond: convert::deregister_response,
        header_field: header,
        request_id_field: request_id,
    }
    SetInstanceState {
        request: v1::SetInstanceStateRequest,
        response: v1::SetInstanceStateResponse,
        class: Relief,
        validate: |request| convert::set_state(&request),
        respond: convert::state_response,
        header_field: header,
        request_id_field: request_id,
    }
    // Only the state change. The node that waits for the watches builds the client's response and its header.
    Drain {
        request: v1::DrainRequest,
        response: internal::Drained,
        class: Relief,
        validate: |request| convert::drain(&request),
        respond: convert::drained,
        request_id_field: request_id,
        actor: |request| request.by_operator.then_some(&mut request.actor),
    }
    SetInstanceOverride {
        request: v1::SetInstanceOverrideRequest,
        response: v1::SetInstanceOverrideResponse,
        class: Relief,
        validate: |request| convert::set_override(&request),
        respond: convert::override_response,
        header_field: header,
        request_id_field: request_id,
        actor: |request| request.operator_override.as_mut().map(|requested| &mut requested.actor),
    }
    ClearInstanceOverride {
        request: v1::ClearInstanceOverrideRequest,
        response: v1::ClearInstanceOverrideResponse,
        class: Relief,
        validate: |request| convert::clear_override(&request),
        respond: convert::cleared_response,
        header_field: header,
        request_id_field: request_id,
    }
    EndProtection {
        request: v1::EndProtectionRequest,
        response: v1::EndProtectionResponse,
        class: Relief,
        validate: |request| convert::end_protection(&request),
        respond: convert::protection_ended_response,
        header_field: header,
        request_id_field: request_id,
    }
    ReportCheck {
        request: v1::ReportCheckRequest,
        response: v1::ReportCheckResponse,
        class: Relief,
        validate: convert::report_check,
        respond: |reply| Ok(v1::ReportCheckResponse { header: None, changed: changed(reply)? }),
        header_field: header,
    }
    SetMaintenance {
        request: v1::SetMaintenanceRequest,
        response: v1::SetMaintenanceResponse,
        class: Relief,
        validate: |request| convert::set_maintenance(&request),
        respond: |reply| Ok(v1::SetMaintenanceResponse { header: None, changed: changed(reply)? }),
        header_field: header,
        request_id_field: request_id,
    }
    PutCheck {
        request: v1::PutCheckRequest,
        response: v1::PutCheckResponse,
        class: Register,
        validate: convert::put_check,
        respond: |reply| Ok(v1::PutCheckResponse { header: None, changed: changed(reply)? }),
        header_field: header,
        request_id_field: request_id,
    }
    DeleteCheck {
        request: v1::DeleteCheckRequest,
        response: v1::DeleteCheckResponse,
        class: Relief,
        validate: convert::delete_check,
        respond: |reply| Ok(v1::DeleteCheckResponse { header: None, changed: changed(reply)? }),
        header_field: header,
        request_id_field: request_id,
    }
    // A registration through the Consul API. It has no gRPC method.
    AgentRegister {
        request: internal::AgentRegisterRequest,
        response: v1::ServiceRegisterResponse,
        class: Register,
        validate: convert::agent_register,
        respond: convert::register_response,
        header_field: header,
    }
}

fn changed(reply: &Reply) -> Result<bool, Error> {
    Ok(convert::state_response(reply)?.changed > 0)
}
