"""Lists the mutants that Cosmic Ray makes of a file."""

import re
from typing import NamedTuple

from cosmic_ray.ast import ast_nodes, get_ast
from cosmic_ray.mutating import mutate_code
from cosmic_ray.plugins import get_operator, operator_names

# The mistakes that people make. Most other operators, such as `<<` for `+`, only cause a TypeError.
PLAUSIBLE = re.compile(
    r"(_(Add_Sub|Sub_Add|Mul_Add|FloorDiv_Mul|Delete_Not|Delete_USub"
    r"|Lt_LtE|LtE_Lt|Gt_GtE|GtE_Gt|Eq_NotEq|NotEq_Eq|Is_IsNot|IsNot_Is)"
    r"|/(AddNot|Replace\w+With\w+|NumberReplacer|ZeroIterationForLoop))$"
)
OPERATORS = {name: get_operator(name)() for name in operator_names() if PLAUSIBLE.search(name)}


class Mutant(NamedTuple):
    source: str
    line: int
    operator: str
    occurrence: int

    def apply(self, code):
        return mutate_code(code, OPERATORS[self.operator], self.occurrence)


def mutants_of(source, code):
    nodes = list(ast_nodes(get_ast(code)))
    for name, operator in sorted(OPERATORS.items()):
        places = [(node, start) for node in nodes for start, _ in operator.mutation_positions(node)]
        for occurrence, (node, (line, _)) in enumerate(places):
            if not is_declaration(node):
                yield Mutant(source, line, name, occurrence)


def is_declaration(node):
    """Return whether the node is in an annotation or a decorator, or is a parameter's star."""
    if node.parent.type in {"parameters", "param"} and node == "*":
        return True
    while parent := node.parent:
        if parent.type in {"tfpdef", "decorator"} or node is getattr(parent, "annotation", None):
            return True
        if parent.type == "annassign" and node is parent.children[1]:
            return True
        node = parent
    return False
