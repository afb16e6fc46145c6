"""Calls a Strict node with each kind of credential and prints the outcomes."""

import sys
from pathlib import Path

import grpc

access, access_stubs = grpc.protos_and_services("registry/v1/access.proto")
registry, registry_stubs = grpc.protos_and_services("registry/v1/registry.proto")


def register(channel: grpc.Channel) -> str:
    """Return the registered port, or the status code of the failure."""
    stub = registry_stubs.RegistryServiceStub(channel)
    request = registry.ServiceRegisterRequest(service_name="orders", host="127.0.0.1", port=7001)
    try:
        return f"port {stub.Register(request, timeout=60).instance.port}"
    except grpc.RpcError as error:
        return str(error.code().name)


def main(endpoint: str) -> None:
    """Use the credentials in the working directory."""
    ca, key, certificate = (Path(name).read_bytes() for name in ("ca.crt", "client.key", "client.crt"))
    tls = grpc.ssl_channel_credentials(ca)
    token = grpc.access_token_call_credentials(Path("admin.token").read_text(encoding="ascii"))
    with grpc.secure_channel(endpoint, grpc.composite_channel_credentials(tls, token)) as channel:
        print("token:", register(channel))
    with grpc.secure_channel(endpoint, grpc.ssl_channel_credentials(ca, key, certificate)) as channel:
        stub = access_stubs.AccessServiceStub(channel)
        print("subject:", stub.WhoAmI(access.WhoAmIRequest(), timeout=60).subject)
        print("certificate:", register(channel))
    with grpc.secure_channel(endpoint, tls) as channel:
        print("anonymous:", register(channel))
    with grpc.insecure_channel(endpoint) as channel:
        print("plaintext:", register(channel))


if __name__ == "__main__":
    main(sys.argv[1])
