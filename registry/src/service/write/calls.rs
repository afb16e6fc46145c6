//! Implements [`Write`] for the request messages.

use registry_proto::internal::{AgentRegisterRequest, WriteMethod};
use registry_proto::v1;
use registry_state::Reply;

use super::Write;
use crate::error::Error;
use crate::model::convert::{self, Checked};
use crate::service::admission::Class;

/// A request, its response, its forwarding method, its admission class, and its two conversions. `no_id` marks
/// a request without a request ID.
macro_rules! call {
    ($request:ident -> $response:ident, $method:ident, $class:ident, $check:expr, $answer:expr $(, $extra:item)?) => {
        call!(no_id v1::$request => $response, $method, $class, $check, $answer,
            fn request_id_mut(&mut self) -> Option<&mut v1::RequestId> {
                self.request_id.as_mut()
            }
            $(, $extra)?
        );
    };
    (no_id $request:ty => $response:ident, $method:ident, $class:ident, $check:expr, $answer:expr $(, $extra:item)*) => {
        impl Write for $request {
            type Response = v1::$response;
            const METHOD: WriteMethod = WriteMethod::$method;
            const CLASS: Class = Class::$class;

            fn check(self) -> Result<Checked, Error> {
                let check: fn(Self) -> Result<Checked, Error> = $check;
                check(self)
            }

            fn answer(reply: &Reply) -> Result<Self::Response, Error> {
                let answer: fn(&Reply) -> Result<Self::Response, Error> = $answer;
                answer(reply)
            }

            fn head(response: &mut Self::Response, header: v1::ResponseHeader) {
                response.header = Some(header);
            }

            $($extra)*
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
call!(no_id AgentRegisterRequest => ServiceRegisterResponse, AgentRegister, Register,
    convert::agent_register, convert::register_response);
call!(no_id v1::ReportCheckRequest => ReportCheckResponse, ReportCheck, Relief, convert::report_check,
    |reply| Ok(v1::ReportCheckResponse { header: None, changed: changed(reply)? }));
call!(SetMaintenanceRequest -> SetMaintenanceResponse, SetMaintenance, Relief,
    |request| convert::set_maintenance(&request),
    |reply| Ok(v1::SetMaintenanceResponse { header: None, changed: changed(reply)? }));
call!(PutCheckRequest -> PutCheckResponse, PutCheck, Register, convert::put_check,
    |reply| Ok(v1::PutCheckResponse { header: None, changed: changed(reply)? }));
call!(DeleteCheckRequest -> DeleteCheckResponse, DeleteCheck, Relief, convert::delete_check,
    |reply| Ok(v1::DeleteCheckResponse { header: None, changed: changed(reply)? }));

fn changed(reply: &Reply) -> Result<bool, Error> {
    Ok(convert::state_response(reply)?.changed > 0)
}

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
        WriteMethod::ReportCheck => "ReportCheck",
        WriteMethod::SetMaintenance => "SetMaintenance",
        WriteMethod::PutCheck => "PutCheck",
        WriteMethod::DeleteCheck => "DeleteCheck",
        WriteMethod::AgentRegister => "AgentRegister",
    }
}
