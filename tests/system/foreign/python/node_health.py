"""Calls a node with mutual TLS: `python node_health.py ADDRESS FOLDER`. FOLDER has the files of the administrator.

Prints `ok health` if the node responds, and then the status of a client whose key has no role.
"""

import pathlib
import sys

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

# Deadline of every call in seconds, longer than any call takes.
SOON = 10


def check(address, folder, client):
    """Returns the health of the node, with the certificate of this client."""
    read = lambda name: (folder / name).read_bytes()
    credentials = grpc.ssl_channel_credentials(
        root_certificates=read("authority.pem"),
        private_key=read(f"{client}/key.pem"),
        certificate_chain=read(f"{client}/certificate.pem"),
    )
    with grpc.secure_channel(address, credentials) as channel:
        health = health_pb2_grpc.HealthStub(channel)
        return health.Check(health_pb2.HealthCheckRequest(), timeout=SOON)


address, folder = sys.argv[1], pathlib.Path(sys.argv[2])
check(address, folder, "client")
print("ok health")
try:
    check(address, folder, "stranger")
except grpc.RpcError as error:
    assert error.code() == grpc.StatusCode.PERMISSION_DENIED, error
    print("ok", error.details())
