//! The macro behind the table of calls.

/// Defines `RULES`, and implements each service for `Services`: a call passes its context and its
/// request to its function in `handlers`.
macro_rules! calls {
    (
        $($Service:ident {$(
            $call:ident($Request:ty) -> $Response:ty $(as $Stream:ident)?
                = $module:ident::$handler:ident, $access:ident, $target:ident, $effect:ident
                $(, $option:ident)?;
        )*})*

        @of_the_agent $AgentService:ident {$(
            $agent_call:ident = $agent_access:ident, $agent_target:ident, $agent_effect:ident;
        )*}
    ) => {
        const RULES: &[Rule] = &[
            $($(
                Rule::new(stringify!($Service), stringify!($call), $access, $target, $effect)
                    $(.$option())?,
            )*)*
            $(Rule::new(
                stringify!($AgentService),
                stringify!($agent_call),
                $agent_access,
                $agent_target,
                $agent_effect,
            ),)*
        ];

        $(#[tonic::async_trait]
        impl $Service for Services {$(
            $(type $Stream = $Response;)?

            async fn $call(&self, request: Request<$Request>) -> Reply<Response<$Response>> {
                let (context, message) = self.accept(request)?;
                let response = handlers::$module::$handler(&context, message).await?;
                Ok(Response::new(response))
            }
        )*})*
    };
}

pub(super) use calls;
