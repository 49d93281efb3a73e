//! Routes the unary methods in tonic's generated code through `src/rpc.rs`. tonic has no option for a codec of another type.

const TYPED_CODEC: &str = "tonic_prost::ProstCodec::default()";
const ERASED_CODEC: &str = "crate::rpc::ErasedCodec::for_method(&method)";
const TYPED_HANDLER: &str = "grpc.unary(method,";
const ERASED_HANDLER: &str = "grpc.unary(crate::rpc::Handler::new(method),";

/// Rewrites one package. Each method creates its codec and then makes one call.
///
/// If tonic changes its output, nothing is rewritten, and the compiler reports `src/rpc.rs` as dead code.
pub(crate) fn erase_unary_calls(code: &str) -> String {
    let mut methods = code.split(TYPED_CODEC);
    let mut erased = methods.next().unwrap_or_default().to_owned();
    for method in methods {
        if method.contains(TYPED_HANDLER) {
            erased.extend([ERASED_CODEC, &method.replace(TYPED_HANDLER, ERASED_HANDLER)]);
        } else {
            erased.extend([TYPED_CODEC, method]);
        }
    }
    erased.replace("self.inner.unary(", "crate::rpc::call(&mut self.inner, ")
}
