//! Implements [`Write`] for the request messages.

use registry_proto::internal::WriteMethod;
use registry_proto::v1;
use registry_state::Reply;

use super::Write;
use crate::error::Error;
use crate::model::convert::{self, Checked};
use crate::service::admission::Class;

/// A request, its response, its name between nodes, its class, how it is checked and how it is answered.
macro_rules! call {
    ($request:ident -> $response:ident, $method:ident, $class:ident, $check:expr, $answer:path $(, $extra:item)?) => {
        impl Write for v1::$request {
            type Response = v1::$response;
            const METHOD: WriteMethod = WriteMethod::$method;
            const CLASS: Class = Class::$class;

            fn check(self) -> Result<Checked, Error> {
                let check: fn(Self) -> Result<Checked, Error> = $check;
                check(self)
            }

            fn answer(reply: &Reply) -> Result<Self::Response, Error> {
                $answer(reply)
            }

            fn head(response: &mut Self::Response, header: v1::ResponseHeader) {
                response.header = Some(header);
            }

            fn request_id_mut(&mut self) -> Option<&mut v1::RequestId> {
                self.request_id.as_mut()
            }

            $($extra)?
        }
    };
}

call!(ServiceRegisterRequest -> ServiceRegisterResponse, Register, Register,
    convert::register, convert::register_response);
call!(BatchRegisterRequest -> BatchRegisterResponse, BatchRegister, Register,
    convert::batch_register, convert::batch_response);
call!(ServiceDeregisterRequest -> ServiceDeregisterResponse, Deregister, Relief,
    |request| convert::deregister(&request), convert::deregister_response);
call!(SetInstanceStateRequest -> SetInstanceStateResponse, SetInstanceState, Relief,
    |request| convert::set_state(&request), convert::state_response);
call!(SetInstanceOverrideRequest -> SetInstanceOverrideResponse, SetInstanceOverride, Relief,
    |request| convert::set_override(&request), convert::override_response,
    fn actor_mut(&mut self) -> Option<&mut String> {
        self.operator_override.as_mut().map(|wanted| &mut wanted.actor)
    }
);
call!(ClearInstanceOverrideRequest -> ClearInstanceOverrideResponse, ClearInstanceOverride, Relief,
    |request| convert::clear_override(&request), convert::cleared_response);
call!(EndProtectionRequest -> EndProtectionResponse, EndProtection, Relief,
    |request| convert::end_protection(&request), convert::protection_ended_response);

/// The name of the RPC.
pub(crate) fn method_name(method: WriteMethod) -> &'static str {
    match method {
        WriteMethod::Unspecified => "Unspecified",
        WriteMethod::Register => "Register",
        WriteMethod::BatchRegister => "BatchRegister",
        WriteMethod::Deregister => "Deregister",
        WriteMethod::SetInstanceState => "SetInstanceState",
        WriteMethod::Drain => "Drain",
        WriteMethod::SetInstanceOverride => "SetInstanceOverride",
        WriteMethod::ClearInstanceOverride => "ClearInstanceOverride",
        WriteMethod::EndProtection => "EndProtection",
    }
}
