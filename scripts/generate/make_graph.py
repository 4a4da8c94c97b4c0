"""Write the ONNX graphs of the local models from the layout in `cortex.memory.embed.quantize`.

This script needs the `onnx` package. Cortex does not, because the graphs are committed. After running it, copy the
printed sizes and SHA-256 digests into `cortex.memory.embed.model_files`.

Each graph is a BERT encoder for one text at a time, so it needs neither padding nor a mask. It is loaded with the
optimizer off, because the optimizer would fuse each addition and normalisation into an operator that is several times
slower on CPUs.

Activations are quantised at run time, with one range per matrix. The inputs of the two large matrices contain a few
rows (tokens) with much larger values, which would dominate that range. Each row is therefore divided by its largest
value before the product, and multiplied by it afterwards.
"""

import hashlib
import sys
from pathlib import Path

from onnx import ModelProto, NodeProto, TensorProto, helper

from cortex.memory.embed import model_files
from cortex.memory.embed.model_files import LocalModel
from cortex.memory.embed.quantize import HEADS, WIDTH, Tensor, compute_layout

_MICROSOFT = "com.microsoft"
_OPSET = 17
_IR_VERSION = 8
_EPSILON = 1e-12
# GELU is never below -0.17, so this value bounds a row whose maximum is smaller.
_GELU_FLOOR = 0.17
_TYPES = {"int8": TensorProto.INT8, "float32": TensorProto.FLOAT}


class Graph:
    """A list of ONNX nodes, each named after its output."""

    def __init__(self) -> None:
        self.nodes: list[NodeProto] = []

    def __call__(self, kind: str, inputs: list[str], output: str, domain: str = "", **attributes: object) -> str:
        self.nodes.append(helper.make_node(kind, inputs, [output], name=output, domain=domain, **attributes))
        return output


def build_encoder(model: LocalModel) -> list[NodeProto]:
    """Build the nodes from `input_ids` to `vector`, or from `input_ids` and `type_ids` to `logit` for the reranker."""
    g = Graph()
    g("Gather", ["words.codes", "input_ids"], "word.codes")
    g("Cast", ["word.codes"], "word.numbers", to=TensorProto.FLOAT)
    g("Gather", ["words.scales", "input_ids"], "word.scales")
    g("Mul", ["word.numbers", "word.scales"], "word")
    g("Shape", ["input_ids"], "length", start=1, end=2)
    position = g("Slice", ["positions", "zero", "length", "one"], "position")
    if model.reads_pairs:
        position = g("Add", [position, g("Gather", ["types", "type_ids"], "type")], "position.typed")
    x = add_layer_norm(g, "word", position, "words", "0.in")
    for layer in range(model.layers):
        x = add_transformer_layer(g, x, str(layer), first_only=model.reads_pairs and layer == model.layers - 1)
    if model.reads_pairs:
        add_dense_layer(g, g("Tanh", [add_dense_layer(g, x, "pooler", "pooler.sum")], "pooled"), "classifier", "logit")
    else:
        g("ReduceMean", [x], "mean", axes=[1], keepdims=0)
        g("LpNormalization", ["mean"], "vector", axis=-1, p=2)
    return g.nodes


def add_dense_layer(g: Graph, x: str, layer: str, output: str) -> str:
    """Add a linear layer in full precision."""
    return g("Add", [g("MatMul", [x, f"{layer}.weight"], f"{layer}.product"), f"{layer}.bias"], output)


def add_transformer_layer(g: Graph, x: str, at: str, *, first_only: bool) -> str:
    """Add one layer. With `first_only`, compute only the first token's output, which is all that the reranker reads."""
    qkv = add_quantised_product(g, x, f"{at}.qkv")
    parts = [f"{at}.query", f"{at}.key", f"{at}.value"]
    g.nodes.append(helper.make_node("Split", [qkv], parts, name=f"{at}.split", axis=-1))
    attention = g("MultiHeadAttention", [*parts, f"{at}.qkv.bias"], f"{at}.attention", _MICROSOFT, num_heads=HEADS)
    if first_only:
        x, attention = (g("Slice", [rows, "zero", "one", "one"], f"{rows}.first") for rows in (x, attention))
    mixed = g("Add", [add_quantised_product(g, attention, f"{at}.mix"), f"{at}.mix.bias"], f"{at}.mixed.sum")
    y = add_layer_norm(g, mixed, x, f"{at}.mixed", f"{at}.between")
    largest = g("ReduceMax", [g("Abs", [y], f"{at}.up.abs")], f"{at}.up.largest", axes=[-1], keepdims=1)
    up = add_quantised_product(g, y, f"{at}.up", largest)
    activated = g("BiasGelu", [up, f"{at}.up.bias"], f"{at}.gelu", _MICROSOFT)
    highest = g("ReduceMax", [activated], f"{at}.down.highest", axes=[-1], keepdims=1)
    largest = g("Max", [highest, "gelu.floor"], f"{at}.down.largest")
    down = g("Add", [add_quantised_product(g, activated, f"{at}.down", largest), f"{at}.down.bias"], f"{at}.down.sum")
    return add_layer_norm(g, down, y, f"{at}.out", f"{at}.result")


def add_quantised_product(g: Graph, x: str, matrix: str, largest: str = "") -> str:
    """Multiply `x` by a quantised matrix. With `largest`, scale the rows down before the product and up after it."""
    inputs = [f"{matrix}.codes", f"{matrix}.scales"]
    if not largest:
        return g("DynamicQuantizeMatMul", [x, *inputs], f"{matrix}.product", _MICROSOFT)
    even = g("Div", [x, largest], f"{matrix}.even")
    return g(
        "Mul", [g("DynamicQuantizeMatMul", [even, *inputs], f"{matrix}.raw", _MICROSOFT), largest], f"{matrix}.product"
    )


def add_layer_norm(g: Graph, x: str, y: str, norm: str, output: str) -> str:
    """Normalise the sum of `x` and `y`."""
    total = g("Add", [x, y], f"{output}.sum")
    return g("LayerNormalization", [total, f"{norm}.gain", f"{norm}.shift"], output, epsilon=_EPSILON)


def make_external_tensor(tensor: Tensor, model: LocalModel) -> TensorProto:
    """Return a reference to a tensor in the weights file."""
    proto = TensorProto(name=tensor.name, data_type=_TYPES[tensor.dtype], dims=tensor.shape)
    proto.data_location = TensorProto.EXTERNAL
    location = {"location": model.weights.name, "offset": tensor.offset, "length": tensor.bytes}
    for key, value in location.items():
        proto.external_data.add(key=key, value=str(value))
    return proto


def build_model(model: LocalModel) -> ModelProto:
    """Build the model without its weights."""
    constants = [
        helper.make_tensor("zero", TensorProto.INT64, [1], [0]),
        helper.make_tensor("one", TensorProto.INT64, [1], [1]),
        helper.make_tensor("gelu.floor", TensorProto.FLOAT, [1], [_GELU_FLOOR]),
    ]
    inputs = ["input_ids", "type_ids"] if model.reads_pairs else ["input_ids"]
    output, shape = ("logit", [1, 1, 1]) if model.reads_pairs else ("vector", [1, WIDTH])
    graph = helper.make_graph(
        build_encoder(model),
        model.version,
        [helper.make_tensor_value_info(name, TensorProto.INT64, [1, "tokens"]) for name in inputs],
        [helper.make_tensor_value_info(output, TensorProto.FLOAT, shape)],
        [*constants, *(make_external_tensor(tensor, model) for tensor in compute_layout(model))],
    )
    opsets = [helper.make_opsetid("", _OPSET), helper.make_opsetid(_MICROSOFT, 1)]
    return helper.make_model(graph, opset_imports=opsets, ir_version=_IR_VERSION)


def main() -> int:
    for model in model_files.MODELS.values():
        target = Path(__file__).parents[2] / "src" / "cortex" / "memory" / "embed" / model.graph.name
        content = build_model(model).SerializeToString(deterministic=True)
        target.write_bytes(content)
        print(f"{target}: {len(content)} bytes, SHA-256 {hashlib.sha256(content).hexdigest()}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
