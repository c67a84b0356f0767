//! Patterns that name every field and variant, and a service for the calling module's `Mock`.

macro_rules! structs {
    ($module:ident: $($name:ident { $($field:ident)* })*) => {
        $(const _: fn($module::$name) = |$module::$name { $($field: _),* }| ();)*
    };
}

macro_rules! variants {
    ($name:ty: $($variant:ident)*) => {
        const _: fn($name) = |value| {
            type Enum = $name;
            match value { $(Enum::$variant { .. } => ()),* }
        };
    };
}

macro_rules! service {
    ($module:ident, $name:path: $($method:ident($request:ident) -> $response:ident;)*) => {
        #[tonic::async_trait]
        impl $name for Mock {
            $(async fn $method(&self, _: Request<$module::$request>) -> Result<Response<$module::$response>, Status> {
                Ok(Response::new(Default::default()))
            })*
        }
    };
}
