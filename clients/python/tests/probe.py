"""The generated stubs of probe.proto, and a grpcio server for them."""

import queue
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc
from google.rpc.status_pb2 import Status
from grpc_status import rpc_status

messages, services = grpc.protos_and_services("probe.proto")
Note, ProbeStub = messages.Note, services.ProbeStub


class Probe(services.ProbeServicer):
    def __init__(self):
        # For each handler that hangs, an event that is set when its call ends.
        self.hanging = queue.Queue()
        options = [("grpc.max_receive_message_length", -1), ("grpc.max_metadata_size", 1 << 20)]
        self.server = grpc.server(ThreadPoolExecutor(16), options=options)
        services.add_ProbeServicer_to_server(self, self.server)
        self.url = f"http://127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        # grpcio sends call credentials only to a secure port.
        self.secure_port = self.server.add_secure_port(
            "127.0.0.1:0", grpc.local_server_credentials()
        )
        self.server.start()

    def Unary(self, note, context):
        return self.Upload([note], context)

    def Upload(self, notes, context):
        return Note(data=b"".join(note.data for note in self.Chat(notes, context)))

    def Download(self, note, context):
        yield from self.Chat([Note(data=note.data)] * note.count, context)
        self._obey(note, context)

    def Chat(self, notes, context):
        metadata = [it for it in context.invocation_metadata() if it.key.startswith("x-")]
        context.send_initial_metadata(metadata)
        peer = dict(context.invocation_metadata()).get("blixard-peer", "")
        trailers = [it for it in context.invocation_metadata() if it.key.startswith("trail-")]
        context.set_trailing_metadata(
            [*trailers, ("peer", peer), ("time", str(context.time_remaining()))]
        )
        for note in notes:
            self._obey(note, context)
            yield Note(data=note.data + bytes(note.padding))

    def _obey(self, note, context):
        if note.code:
            status = Status(code=note.code, message="naïve")
            status.details.add().Pack(note)
            context.abort_with_status(rpc_status.to_status(status))
        ended = threading.Event()
        if note.hang and context.add_callback(ended.set):
            self.hanging.put(ended)
            ended.wait()
