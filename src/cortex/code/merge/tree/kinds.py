"""Groups of node kinds that the rules refer to, across all grammars."""


def parse_kinds(words: str) -> frozenset[str]:
    return frozenset(words.split())


SCRIPT_LANGUAGES = frozenset({"javascript", "typescript", "tsx"})
DATA_LANGUAGES = frozenset({"json", "yaml", "toml", "html"})
LANGUAGES_WITHOUT_BINDINGS = DATA_LANGUAGES | {"markdown", "css", "sql"}
LANGUAGES_WITH_OVERLOADS = frozenset({"java", "c", "cpp", "csharp", "kotlin", "typescript", "tsx"})

VISIBILITIES = (b"public", b"private", b"protected", b"internal")

COMMENTS = parse_kinds("comment line_comment block_comment multiline_comment html_comment documentation_comment")
TAGS = parse_kinds("start_tag self_closing_tag jsx_opening_element jsx_self_closing_element")

IMPORTS = parse_kinds("""
    import_statement import_from_statement import_declaration use_declaration import_spec using_directive
    namespace_use_declaration import preproc_include
""")
# These match only if identical. A similar import is a different import, never an edited one.
MATCHED_EXACTLY = IMPORTS | {"import_specifier", "namespace_use_clause", "identifier"}

# Both sides may insert nodes of these kinds at the same position in a module.
DECLARATIONS = (IMPORTS - {"import_spec"}) | parse_kinds("""
    function_definition class_definition decorated_definition future_import_statement
    function_declaration generator_function_declaration class_declaration abstract_class_declaration
    interface_declaration type_alias_declaration enum_declaration export_statement lexical_declaration
    method_declaration type_declaration const_declaration var_declaration
    function_item struct_item enum_item impl_item trait_item mod_item const_item static_item type_item
    function_signature_item associated_type extern_crate_declaration union_item
    record_declaration annotation_type_declaration field_declaration constructor_declaration
    declaration struct_specifier class_specifier enum_specifier type_definition namespace_definition
    alias_declaration using_declaration template_declaration
    namespace_declaration property_declaration event_declaration delegate_declaration struct_declaration
    indexer_declaration operator_declaration event_field_declaration enum_member_declaration
    trait_declaration object_declaration type_alias method class module singleton_method
""")

# Edits to different children of these nodes are merged. In other nodes, such a merge is only proposed.
MERGED_BY_CHILD = DECLARATIONS | parse_kinds("""
    variable_declarator superclass super_interfaces type_spec struct_type import_clause scoped_use_list attribute
    attribute_item annotation assignment expression_statement document stream block_node pair block_mapping_pair
    program object literal_element type_annotation function_body variable_declaration annotation_argument_list
    return_statement parenthesized_expression jsx_element element method_definition
    public_field_definition field_definition class_heritage property_signature method_signature function_declarator
""")

# These are evaluated in file order, so a declaration must come after those that it mentions.
VALUE_DECLARATIONS = parse_kinds("""
    expression_statement lexical_declaration variable_declaration field_declaration public_field_definition
    property_declaration const_item static_item var_declaration const_declaration declaration field_definition
    assignment
""")

# The position of these nodes matters even in an unordered list.
SPREADS = parse_kinds("jsx_expression rest_pattern base_field_initializer remaining_field_pattern")

# These run in file order, for their side effects.
INITIALIZERS = parse_kinds("static_initializer class_static_block anonymous_initializer block")

# Supertype lists in C# and Kotlin, which have any number of interfaces and at most one class.
SUPERTYPE_LISTS = parse_kinds("base_list delegation_specifiers")

ENUM_BODIES = parse_kinds("""
    enumerator_list enum_body enum_variant_list enum_member_declaration_list enum_declaration_list enum_class_body
""")

OVERLOADABLE = parse_kinds("""
    method_declaration constructor_declaration function_definition function_declaration method_signature
    function_signature field_declaration secondary_constructor indexer_declaration operator_declaration
    conversion_operator_declaration
""")

FUNCTIONS = parse_kinds("""
    function_definition function_declaration generator_function_declaration method_definition method_declaration
    constructor_declaration function_item method singleton_method
""")
FUNCTION_VALUES = parse_kinds("arrow_function function_expression generator_function")

# List literals. Their items have no identity but their content, unless they are keyed entries.
SEQUENCES = parse_kinds("""
    array block_sequence flow_sequence list tuple set array_expression array_creation_expression array_initializer
    element_value_array_initializer initializer_list literal_value initializer_expression collection_expression
""")

KEYED_ENTRIES = parse_kinds("""
    pair block_mapping_pair flow_pair keyed_element element_value_pair keyword_argument initializer_pair
    field_initializer pair_pattern
""")
