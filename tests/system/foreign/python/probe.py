"""Code that the client and the server share: creates the messages of foreign.v1 from a descriptor set at run time, without protoc."""

import grpc
from google.protobuf import any_pb2, descriptor_pb2, descriptor_pool, message_factory
from google.rpc import status_pb2

SERVICE = "foreign.v1.Probe"


def read_pool(path):
    """Returns a descriptor pool with the declarations of the descriptor set in this file."""
    files = descriptor_pb2.FileDescriptorSet()
    with open(path, "rb") as file:
        files.ParseFromString(file.read())
    pool = descriptor_pool.DescriptorPool()
    for file in files.file:
        pool.Add(file)
    return pool


class Schema:
    """The service and its messages."""

    def __init__(self, pool):
        self.pool = pool
        service = pool.FindServiceByName(SERVICE)
        self.methods = {method.name: method for method in service.methods}

    def message(self, name):
        """Returns the class of a message, by its name without the package."""
        return self._class(self.pool.FindMessageTypeByName("foreign.v1." + name))

    def request(self, method):
        return self._class(self.methods[method].input_type)

    def response(self, method):
        return self._class(self.methods[method].output_type)

    def stub(self, channel, method):
        """Returns a function that calls the method through the channel, for every shape of calls."""
        described = self.methods[method]
        make = getattr(channel, _shape(described))
        return make(
            f"/{SERVICE}/{method}",
            request_serializer=self.request(method).SerializeToString,
            response_deserializer=self.response(method).FromString,
        )

    def handler(self, method, function):
        """Returns a handler that serves the method with a function."""
        described = self.methods[method]
        make = getattr(grpc, _shape(described) + "_rpc_method_handler")
        return make(
            function,
            request_deserializer=self.request(method).FromString,
            response_serializer=self.response(method).SerializeToString,
        )

    def locked(self, missing):
        """Returns the `google.rpc.Status` of a locked door."""
        detail = self.message("DoorErrorDetail")(locked={"missing": missing})
        packed = any_pb2.Any()
        # `Any.Pack` does not accept messages of another descriptor pool.
        packed.type_url = "type.googleapis.com/foreign.v1.DoorErrorDetail"
        packed.value = detail.SerializeToString()
        return status_pb2.Status(
            code=grpc.StatusCode.FAILED_PRECONDITION.value[0],
            message=f"{missing} keys are missing",
            details=[packed],
        )

    @staticmethod
    def _class(descriptor):
        return message_factory.GetMessageClass(descriptor)


def _shape(method):
    many = {True: "stream", False: "unary"}
    return f"{many[method.client_streaming]}_{many[method.server_streaming]}"
