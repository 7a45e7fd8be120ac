//! The call that carries all commands.

use crate::features::commands;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use crate::grpc::headers::AUTHOR;
use common::command::{Command, Risks};
use proto::v1;
use tonic::Status;

pub(crate) async fn execute(call: &Context, request: v1::ExecuteRequest) -> Reply<v1::Receipt> {
    let risks = Risks::try_from(request.risks.unwrap_or_default())?;

    // A command that this version doesn't know arrives as none.
    let command = request.command.unwrap_or_default();
    let Some(name) = command.of.as_ref().map(v1::command::Of::name) else {
        return Err(Status::unimplemented(
            "the leader's version of skep does not support this command: upgrade the managers",
        ));
    };

    // The middleware logs only the call, because it doesn't read messages.
    let author: Option<String> = call.header(AUTHOR);
    tracing::info!(author, command = name, "audit");

    let command = Command::try_from(command)?;
    let executed = commands::execute(call.cluster(), &command, call.caller(&risks));
    Ok(v1::Receipt::from(&Box::pin(executed).await?))
}
