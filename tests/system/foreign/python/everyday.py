"""Calls the service of `everyday.rs` with the code that protoc generates: `everyday.py ADDRESS FOLDER`."""

import sys

import cbor2
import grpc

sys.path.append(sys.argv[2])
pb, services = grpc.protos_and_services("echo.proto")
echo = services.EchoStub(grpc.insecure_channel(sys.argv[1]))

forms = pb.Forms(
    pair={"field0": "a", "field1": 2},
    policies=[{"only": {"values": [1]}}, {"between": {"field1": 9}}],
    options=[{}, {"value": 0}],
    maps=[{"key": pb.LEVEL_LOW, "value": {"entries": {"b": True}}}],
    outcome={"ok": str(2**100)},
    range={"end": 5},
)
shown = echo.Show(forms).value
assert shown.field1 == forms, shown
assert shown.field0 == (
    'Forms { pair: ("a", 2), policies: [Only([1]), Between(0, 9)], options: [None, Some(0)], '
    f'maps: {{Low: {{"b": true}}}}, outcome: Ok({2**100}), range: 0..5 }}'
), shown
print("ok forms")

job = {"id": -(2**100), "weight": 1.5, "owner": "ada", "key": b"ab", "unknown": None}
answer = echo.Disown(pb.EchoDisownRequest(job={"cbor": cbor2.dumps(job, canonical=True)}))
disowned = cbor2.loads(answer.value.cbor)
assert disowned == {"id": -(2**100), "weight": 1.5, "owner": None, "key": [97, 98]}, disowned
unknown = pb.EchoDisownRequest(job={"cbor": cbor2.dumps(job | {"unknown": {1}})})
assert "`unknown` is set" in echo.Disown.future(unknown).details()
print("ok cbor")

first, item = pb.EchoUploadRequest(arguments={"name": "a"}), pb.EchoUploadRequest(item=b"")
assert echo.Upload(iter([first, item, item])).value == "a [[], []]"
for wrong in [], [item, first], [first, item, first]:
    assert echo.Upload.future(iter(wrong)).code() == grpc.StatusCode.INVALID_ARGUMENT
print("ok upload")
