//! Calls from the shared client path to the shared server path, in memory.

use tonic::Code;
use tower::service_fn;

use super::*;

const REQUEST_BYTES_MAX: usize = 64;

/// Returns the text in upper case, with the request's metadata.
async fn upper_case(request: Request<String>) -> Result<Response<String>, Status> {
    let (metadata, extensions, text) = request.into_parts();
    if text == "missing" {
        return Err(Status::not_found("no such text"));
    }
    Ok(Response::from_parts(metadata, text.to_uppercase(), extensions))
}

async fn send(request: Request<impl Message + 'static>) -> Result<Response<Bytes>, Status> {
    let transport = service_fn(|request: http::Request<Body>| {
        let server = server::Grpc::new(SharedCodec).max_decoding_message_size(REQUEST_BYTES_MAX);
        serve(server, service_fn(upper_case), request)
    });
    let mut client = client::Grpc::new(transport);
    let path = PathAndQuery::from_static("/test.Text/UpperCase");
    let method = GrpcMethod::new("test.Text", "UpperCase");
    call(&mut client, request.map(Outgoing::new), path, method).await
}

#[tokio::test]
async fn messages_and_metadata_pass_in_both_directions() {
    for (text, expected) in [("photon", "PHOTON"), ("", "")] {
        let mut request = Request::new(text.to_owned());
        request.metadata_mut().insert("project", "shop".parse().unwrap());

        let response = decode_response::<String>(send(request).await.unwrap()).unwrap();

        assert_eq!(response.get_ref(), expected);
        assert_eq!(response.metadata().get("project").unwrap(), "shop");
        assert_eq!(response.extensions().get::<GrpcMethod<'_>>().unwrap().method(), "UpperCase");
    }
}

#[tokio::test]
async fn handler_errors_reach_the_client() {
    let status = send(Request::new("missing".to_owned())).await.unwrap_err();

    assert_eq!(status.code(), Code::NotFound);
    assert_eq!(status.message(), "no such text");
}

#[tokio::test]
async fn oversized_requests_are_refused() {
    let status = send(Request::new("x".repeat(REQUEST_BYTES_MAX))).await.unwrap_err();

    assert_eq!(status.code(), Code::OutOfRange);
}

#[tokio::test]
async fn messages_of_the_wrong_type_are_internal_errors() {
    let status = send(Request::new(7_u64)).await.unwrap_err();
    assert_eq!(status.code(), Code::Internal);

    let response = send(Request::new("photon".to_owned())).await.unwrap();
    assert_eq!(decode_response::<u64>(response).unwrap_err().code(), Code::Internal);
}
