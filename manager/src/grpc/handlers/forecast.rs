//! The call for the forecast.

use crate::features::forecast;
use crate::grpc::context::Context;
use crate::grpc::errors::Reply;
use proto::v1;

pub(crate) async fn get(call: &Context, request: v1::GetForecastRequest) -> Reply<v1::Forecast> {
    let given = request.node.map(|it| call.resolve_node(&it));
    let forecast = forecast::get(call.cluster(), given.as_deref()).await?;
    Ok(v1::Forecast::from(&forecast))
}
