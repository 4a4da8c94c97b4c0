"""Conventions by which languages and frameworks use a symbol that no code in the tree names."""

import re
from collections.abc import Iterator
from itertools import chain
from typing import cast

from cortex.code.answers.inquiry import Inquiry, find_owning_types, list_bases, list_descendants
from cortex.code.answers.text_search import TextSearch, find_files, find_lines, is_same_language
from cortex.code.syntax.decoding import normalize_source
from cortex.code.units import CALLABLE_KINDS, TYPE_KINDS, Unit, UnitId

# If this many files define a name that nothing calls, a framework probably calls it.
_CONVENTION_FILES_MIN = 3

# Decorators that do not expose a symbol to other code.
_INERT_DECORATOR = re.compile(
    r"[@#\[]*(\w+\.)*((staticmethod|classmethod|property|setter|cached_property|cache|lru_cache|dataclass|final"
    r"|(async)?contextmanager|inline|must_use|Deprecated|SuppressWarnings(?!.*(?i:unused)))\b"
    r"|derive\( ?((Debug|Clone|Copy|Default|(Partial)?(Eq|Ord)|Hash|(serde::)?(Des|S)erialize)\b[, ]*)*\))"
)
# Decorators that may expose a symbol, but not the type around it or the members in it.
_LOCAL_DECORATOR = re.compile(
    r"[@#\[\\]*(\w+[.\\])*([oO]verride|overload|abstract\w+|total_ordering|Obsolete|Nullable|No[tn]Null|Nonnull|Pure"
    r"|Suppress\w+|SafeVarargs|MethodImpl|Serializable|Debugger\w+|Service|Component|Repository|(Rest)?Controller"
    r"|RequestMapping|Transactional|Slf4j|\w+ArgsConstructor|Singleton|Injectable|cfg(?!\(test)|cfg_attr|doc|derive"
    r"|allow(?!\((dead_code|unused))|deprecated|async_trait|repr|non_exhaustive|macro_use|rustfmt|expect|warn)\b"
)
_DOC_ANNOTATION = re.compile(r"(?m)^@(?:[A-Z]|(?:test|before|after|hook|filter|command|api|required)\b)")
_IMPLICIT_USE_NOTE = re.compile(
    r"(?i)\b(?:(?:via|by|through|using) reflection|reflectively|JNI\b|from native|x?gettext|implement\w+ (?:of )?hook_"
    r"|(?:never|not) (?:called|used),? but|(?:do not|don't|never) (?:remove|delete) (?:this|it|me)\b)"
)

_COMMON_HOOKS = (
    r"__\w+__|operator\b.*|[^\w#$].*|constructor|initialize|method_missing|to_s|[tT]oString|toJSON|valueOf|[eE]quals"
    r"|hashCode|GetHashCode|Dispose|finalize|(read|write)(Object|Resolve|Replace)"
)
# The names that a language or its standard library calls.
_LANGUAGE_HOOKS = {
    "python": r"_[a-z]\w*[a-z]_|_pytest\w+",
    "php": r"__[a-z]\w+|stream_\w+|dir_\w+dir|url_stat",
    "ruby": r"included|extended|inherited|prepended|(const|respond_to)_missing\??|method_added"
    r"|to_(str|a|ary|h|hash|i|proc|json)|as_json"
    r"|coerce|inspect|hash|eql\?|marshal_(dump|load)|initialize_\w+|deconstruct(_keys)?|each",
    "java": r"readObjectNoData|clone|premain|agentmain",
    "csharp": r"this\[\]|Get(Async)?Enumerator|MoveNext(Async)?|Current|GetAwaiter|GetResult|IsCompleted|Deconstruct"
    r"|DisposeAsync|GetPinnableReference|PrintMembers|Append(Literal|Formatted)|ShouldSerialize\w+|\w+Specified",
    "rust": r"_\w+",
    **dict.fromkeys(("c", "cpp"), r"Java_\w+|JNI_On\w+"),
    "go": r"String|GoString|Error|Unwrap|Is|As|Format|(Unm|M)arshal\w+|Gob(En|De)code",
}
_SCRIPT_METHODS = r"then|next|return|throw|handleEvent|ng[A-Z]\w+|\w+Callback"
# The names of public methods that frameworks call, and of protocols that need no base class.
_FRAMEWORK_METHODS = {
    "python": r"pytest_\w+|process_\w+|(open|close)_spider|from_(crawler|settings)|authenticate|get_user"
    r"|has_\w*perms?|db_for_\w+|allow_(relation|migrate)|to_(python|url)"
    r"|read(line|lines|into|able)?|write(lines)?|writable|flush|close"
    r"|seek(able)?|tell|fileno|isatty|keys|(find|create|exec|load)_(spec|module)|invalidate_caches|time_\w+|on_\w+"
    r"|resolve_\w+|model_post_init|utcoffset|GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS",
    "php": r"handle|failed|boot\w*|initialize\w+|scope[A-Z]\w*|[gs]et\w+Attribute|compose|subscribe|terminate"
    r"|middleware|render|report|context|broadcast\w+"
    r"|routeNotificationFor\w+|retryUntil|backoff|uniqueId|tags|up|down|\w+Action",
    "ruby": r"call|perform|change|up|down|to_param|to_partial_path",
    "java": r"fromString|provider",
    "csharp": r"Configure\w*|Invoke(Async)?|(Create|Build)\w*(Host(Builder)?|App)|BindAsync|TryParse"
    r"|(Handle|Consume)(Async)?|Add|Select(Many)?|Where|Slice|Count|Length",
    "go": r"ServeHTTP|RoundTrip|Read\w*|Write\w*|Close|Seek|Flush|Len|Less|Swap|Push|Pop|Scan|Value|Set|Type|Timeout"
    r"|Temporary|TableName|(Before|After)[A-Z]\w+|Validate",
    **dict.fromkeys(("javascript", "typescript", "tsx"), _SCRIPT_METHODS),
}
_SCRIPT_FUNCTIONS = r"(de)?activate|handler|getS(erverSide|tatic)P\w+|generate(Metadata|StaticParams)"
_FRAMEWORK_FUNCTIONS = {
    "python": r"setup|teardown|pytest_\w+|(up|down)grade\w*|(create|make)_app|app|application|handler|includeme"
    r"|load_tests|(setUp|tearDown)Module|(un)?load_\w+_extension|_jupyter_\w+|task_\w+|Meta|Config|Media|Command",
    "ruby": r"\w+(Controller|Helper|Policy|Serializer|Decorator)",
    "php": r"\w+(Controller|Policy|Observer|Listener|Subscriber|Cest|Bench)|smarty_\w+",
    "java": r"\w+MX?Bean",
    "csharp": r"Startup\w*|Program|\w+(Controller|ViewComponent)",
    "rust": r"(de)?serialize",
    "go": r"(Fuzz|Test|Benchmark|Example)\w*",
    **dict.fromkeys(("javascript", "typescript", "tsx"), _SCRIPT_FUNCTIONS),
}
# Private methods that Unity, ASP.NET and XAML call.
_CSHARP_MESSAGE = re.compile(r"Awake|Start|Reset|(Late|Fixed)?Update|On[A-Z]\w+|(Page|Application|Session)_\w+")
_SCRIPT_FILE = (
    r"(^|/)(pages|routes|api)/|(^|/)(\+[\w.]+|page|layout|route|loading|error|not-found|template|root"
    r"|middleware|hooks\.\w+|gatsby-\w+|gulpfile)\.\w+$|\.(config|stories|story)\.\w+$"
)
# Files whose public symbols a tool loads.
_LOADED_FILES = {
    "python": r"(^|/)(\w*conf(ig)?|gunicorn[\w.]*|fabfile|noxfile|dodo|environment|\w*hooks|hook-[\w.]+)\.py$"
    r"|(^|/)(migrations|versions)/",
    "php": r"(^|/)(Listeners|Policies|Observers|Livewire|(?i:controllers?|migrations))/",
    **dict.fromkeys(("javascript", "typescript", "tsx"), _SCRIPT_FILE),
}
_SUPPORT_FOLDER = re.compile(
    r"(?i:(^|/)(docs?|docs_src|documentation|examples?|samples?|demos?|bench(es|marks?)?|fuzz|fixtures|stubs"
    r"|tests?)/)|(^|/)[\w.]*[a-z.](Tests?|Specs?|Fixtures|Benchmarks?|Samples?|Examples?)/"
)
_PACKAGE_FOLDERS = re.compile(r"/(java|kotlin)/.*")
# Names that show that a tree finds types by scanning.
_SCANNING_NAMES = {
    "python": "__subclasses__ __init_subclass__ metaclass getmembers iter_modules walk_packages import_module",
    "ruby": "descendants subclasses constantize const_get",
    "php": "is_subclass_of isSubclassOf implementsInterface get_declared_classes class_implements"
    " class_exists ReflectionClass autowire autoconfigure",
    "java": "ServiceLoader getSubTypesOf ClassGraph ClassPathScanningCandidateComponentProvider forName",
    "csharp": "GetTypes GetExportedTypes DefinedTypes ExportedTypes GetExecutingAssembly FromAssemblyOf FromAssemblies"
    " RegisterAssemblyTypes FromAssemblyContaining TheCallingAssembly",
}
# Names that show that a tree reads and writes properties by reflection.
_BINDING_NAMES = {
    "java": "jackson springframework jakarta XmlRootElement ManyToOne fastjson ibatis Introspector BeanUtils"
    " PropertyUtils snakeyaml freemarker javafx firebase gradle mapstruct",
    "php": "Symfony Twig Doctrine JMS yii",
    "csharp": "JsonSerializer JsonConvert XmlSerializer AspNetCore Mvc INotifyPropertyChanged"
    " EntityFrameworkCore AutoMapper Dapper YamlDotNet GetProperties Xaml",
}
# A class as a value. NAME stands for its name.
_CLASS_VALUES = {
    "python": r"(?:[(\[,=:]|^)[ \t]*(?:\w+\.)*NAME[ \t]*(?:[,)\]]|(?<=  NAME)$)",
    "php": r"NAME(?<!\wNAME)(?<!app\(NAME)(?<!make\(NAME)(?<!get\(NAME)::class(?!, ['\"])",
    "java": r"NAME(?<!\wNAME)\.class[,)}]",
    "csharp": r"typeof\(NAME\)[,)}]",
}
_REFLECTED_CLASS = (
    r"(?:typeof\(NAME\)|NAME\.class)\s*(?:\.GetTypeInfo\(\)\s*)?\.\w*(?:Methods|Properties|Method\((?!\"))"
)
_REGISTERED_OBJECT = r"(?i:register|subscribe|install|expose|Fire)\w*\((?:new )?NAME\("
_NO_HANDOVER = re.compile(r"^\s*(class|from|import|def|#|\*|//)|isinstance|issubclass|[mM]ock|patch|Log(ger|Factory)")
_ACCESSOR = re.compile(r"(get|set|is|has)[A-Z]\w*")
_GO_INTERFACE_NOTE = re.compile(r"(?i)\b(implements?|satisf(y|ies)|interface|templates?)\b")
_OUTSIDE_TYPE = re.compile(r"\b(?!context\.|time\.)\w+\.[A-Z]")
_NOT_CODE = re.compile(rb"""//.*|/\*(?s:.*?)\*/|r(#+)"(?s:.*?)"\1|"(?:\\(?s:.)|[^"\\])*"|'\\?.'""")
_BRACKET = re.compile(rb"[(\[{}\]);]")
_MACRO_HEADER = re.compile(rb"(?:\w!\s*\w*|\b[A-Z][A-Z0-9_]+)\s*\Z")
_ATTRIBUTE = re.compile(rb"#\[([^\]]*)\]")

_BUILD_SCRIPT = re.compile(r"(?i)(^|/)(build|codegen|gen(erate)?([_-][\w-]+)?)\.\w+$|(^|/)(xtask|codegen)/")
_READS_CODE = re.compile(r"Regex|\b(syn::|re\.|ast\.|preg_match)|\.(lines|matchAll)\(")
_STRING_PATH = re.compile(r"""["'](?:\{\w*\})?([\w./-]+)(?:\*[\w*./]*)?["']""")
# These folders hold all the code, so scripts name them for many other reasons.
_SOURCE_ROOTS = {"", "src", "lib"}

# The name by which a method refers to its object, in each language in which an object needs no declared interface.
_SELF = {
    **dict.fromkeys(("python", "ruby"), "self"),
    **dict.fromkeys(("javascript", "typescript", "tsx"), "this"),
    "php": "$this",
}
# These three match the code before an expression.
_ARGUMENT_OR_ITEM = re.compile(r"""(?:[(\[,]|=>|["']\s*:|[{(,]\s*\w+ ?[:=])\s*\Z""")
_ASSIGNMENT = re.compile(r"(?m)^[ \t]*(?:(?:const|let|var) )?(?P<target>[^\s:=]+)(?:: [^=\n]+)? ?= ?\Z")
_RETURN = re.compile(r"\b(?:return|yield) \Z")
_NO_MEMBER_FOLLOWS = r"(?!(?:\.new)?(?:\([^()]*\))?(?:\.(?!new\b)|->))"
_OWN_VARIABLE = re.compile(r"(?:self\.|this\.|\$this->|[$@])?\w+")
_FIRST_PARAMETER = re.compile(r"def \w+\((\s*)self\b")
# Built-in functions that call no ordinary method of their arguments.
_INERT_CALL = re.compile(
    r"\b(?:print|len|str|repr|id|hash|type|super|isinstance|[gs]etattr|hasattr|iter|list|format|append|add|remove|push"
    r"|bind|call|apply|log|debug|info|__\w+__)$"
)


def is_language_hook(language: str, unit: Unit) -> bool:
    """Check whether the language, its compiler or its standard library uses a symbol implicitly."""
    if (
        unit.kind == "constructor"
        or re.fullmatch(_COMMON_HOOKS, unit.name)
        or _matches(_LANGUAGE_HOOKS, language, unit)
    ):
        return True
    # In PHP before version 8, a method with the name of its class is the constructor.
    if language == "php" and unit.kind == "method" and unit.qualified_name.split(".")[-2:] == [unit.name] * 2:
        return True
    # The C# compiler looks for types such as `System.Runtime.CompilerServices.IsExternalInit`.
    return unit.qualified_name.startswith("System." if language == "csharp" else "JSX.")


def is_decorated(language: str, unit: Unit) -> bool:
    """Check whether a decorator, attribute or annotation may expose a symbol to other code."""
    has_annotation = language == "php" and _DOC_ANNOTATION.search(unit.docstring) is not None
    return has_annotation or not all(map(_INERT_DECORATOR.match, unit.decorators))


def find_convention(inquiry: Inquiry, unit: UnitId, search: TextSearch) -> str | None:
    """Describe a convention by which an apparently unused symbol may be used, or return None."""
    return next(filter(None, _list_reasons(inquiry, unit, search)), None)


def _list_reasons(inquiry: Inquiry, unit: UnitId, search: TextSearch) -> Iterator[str | None]:
    definition = inquiry.get_unit(unit)
    language = inquiry.view.language(unit.path) or ""
    if language in ("rust", "c", "cpp"):
        yield _describe_surroundings(inquiry, unit, language)
    if _SUPPORT_FOLDER.search(_PACKAGE_FOLDERS.sub("/", unit.path)):
        yield "it is in a folder of examples or test support"
    if _IMPLICIT_USE_NOTE.search(definition.docstring):
        yield "its comment speaks of an implicit use"
    if "partial " in definition.signature:
        yield "it is partial, so generated code may use it"
    if definition.kind in TYPE_KINDS:
        yield from _list_type_reasons(inquiry, unit, language)
    if owners := find_owning_types(inquiry, unit):
        yield from _list_csharp_reasons(inquiry, definition, owners) if language == "csharp" else ()
        yield _describe_outside_trait(inquiry, owners) if language == "php" else None
        yield _describe_handover(inquiry, definition, owners, search)
        yield from _list_member_reasons(inquiry, unit, owners, language)
    if definition.exported:
        yield from _list_public_reasons(inquiry, unit, language)
    yield _describe_passed_object(inquiry, definition, owners)


def _describe_passed_object(inquiry: Inquiry, member: Unit, owners: list[UnitId]) -> str | None:
    # `exported` does not fit here, because it is also false if only the class is hidden.
    is_hidden = member.name.startswith(("_", "#")) or re.search(r"\b(private|protected|static) ", member.signature)
    if is_hidden or not owners or member.kind not in ("method", "property"):
        return None
    place = _find_passed_instance(inquiry, owners)
    return place and f"an object of its class is passed on at {place}"


def _list_public_reasons(inquiry: Inquiry, unit: UnitId, language: str) -> Iterator[str | None]:
    definition = inquiry.get_unit(unit)
    is_method = definition.kind in ("method", "property")
    if _matches(_FRAMEWORK_METHODS if is_method else _FRAMEWORK_FUNCTIONS, language, definition):
        yield "frameworks use this name"
    if re.search(_LOADED_FILES.get(language, "^$"), unit.path):
        yield "frameworks load files with such a path"
    count = len(inquiry.view.find_files_defining(definition.name))
    if count >= _CONVENTION_FILES_MIN and language not in ("rust", "c", "cpp") and not _is_named_in_code(inquiry, unit):
        yield f"{count} files define this name, so a framework may use it"
    if place := _find_reading_script(inquiry, unit.path):
        yield f"a build script may read its file at {place}"
    if language == "python" and not is_method:
        yield _describe_loaded_module(inquiry, unit)


def _matches(names: dict[str, str], language: str, unit: Unit) -> bool:
    return language in names and re.fullmatch(names[language], unit.name) is not None


def _exposes_others(language: str, unit: Unit) -> bool:
    others = [one for one in unit.decorators if not _INERT_DECORATOR.match(one)]
    return not all(map(_LOCAL_DECORATOR.match, others)) if others else is_decorated(language, unit)


def _is_named_in_code(inquiry: Inquiry, unit: UnitId) -> bool:
    """Check whether code calls any symbol of this name, which shows that the name is not one that frameworks call."""
    named = inquiry.find_named(inquiry.get_unit(unit).name, _CONVENTION_FILES_MIN * 4)
    return any(edge.certainty == "certain" for one in named for edge in inquiry.ask(inquiry.resolver.callers, one))


def _find_sign(inquiry: Inquiry, signs: dict[str, str], unit: UnitId) -> str | None:
    """Return the first of the language's signs that occurs in the tree."""
    names = signs.get(inquiry.view.language(unit.path) or "", "")
    key = _find_sign, names
    if key not in inquiry.view.memo:
        inquiry.view.memo[key] = next((name for name in names.split() if _occurs(inquiry, name, unit)), None)
    sign: str | None = inquiry.view.memo[key]
    return sign


def _occurs(inquiry: Inquiry, name: str, unit: UnitId) -> bool:
    # Symfony finds types if its configuration says so.
    is_setting = name.startswith("auto")
    paths = (path for path in find_files(inquiry, [name]) if is_setting or is_same_language(inquiry, path, unit.path))
    return any(any(find_lines(inquiry, path, re.compile(rf"{name}\b"))) for path in paths)


def _list_type_reasons(inquiry: Inquiry, unit: UnitId, language: str) -> Iterator[str]:
    definition = inquiry.get_unit(unit)
    if definition.kind in ("interface", "type") and language not in _SCANNING_NAMES and _is_global(inquiry, unit):
        yield "it extends the global declarations"
    for member in inquiry.list_members(unit):
        inner = inquiry.get_unit(member)
        if member != unit and inner.kind in CALLABLE_KINDS and _exposes_others(language, inner):
            yield f"its member {inner.name} is decorated"
    bases = [edge.name or inquiry.get_unit(edge.target).name for edge in list_bases(inquiry, [unit]) if edge.target]
    is_scannable = bases and not definition.name.endswith(("Exception", "Error"))
    if (is_scannable or "metaclass" in definition.signature) and (sign := _find_sign(inquiry, _SCANNING_NAMES, unit)):
        yield f"it is a subtype, and this tree finds types at run time ({sign})"
    is_conventional = re.search(r"(Handler|Consumer|Endpoints?|Module|Service)$", definition.name)
    if language == "csharp" and is_conventional and (sign := _find_sign(inquiry, _SCANNING_NAMES, unit)):
        yield f"this tree finds types at run time ({sign})"


def _is_global(inquiry: Inquiry, unit: UnitId) -> bool:
    """Check whether a definition is inside TypeScript's `declare global`, which is not a symbol."""
    before = normalize_source(inquiry.view.read_file(unit.path) or b"")[: inquiry.get_unit(unit).start_byte]
    _, found, inside = before.rpartition(b"declare global")
    return bool(found) and inside.count(b"{") > inside.count(b"}")


def _list_csharp_reasons(inquiry: Inquiry, member: Unit, owners: list[UnitId]) -> Iterator[str]:
    if _CSHARP_MESSAGE.fullmatch(member.name) and list_bases(inquiry, owners):
        yield "frameworks use this name"
    if "static " in member.signature and _exposes_others("csharp", inquiry.get_unit(owners[0])):
        yield "it is a static member of a decorated class"
    if "static " in member.signature and re.match(r"[GS]et[A-Z]", member.name):
        names = (inquiry.get_unit(other).name for other in inquiry.list_members(owners[0]))
        if f"{member.name[3:]}Property" in names:
            yield "it is an accessor of an attached property"
    if member.name.startswith("Reset") and not member.parameters:
        types = [*owners, *(edge.target for edge in list_bases(inquiry, owners) if edge.target)]
        members = (inquiry.get_unit(other) for one in types for other in inquiry.list_members(one))
        if any(one.kind in ("property", "field") and f"Reset{one.name}" == member.name for one in members):
            yield "designers call it to reset a property"


def _describe_outside_trait(inquiry: Inquiry, owners: list[UnitId]) -> str | None:
    """Describe a PHP trait from another package. Unlike a base class, it can call private methods."""
    bases = inquiry.ask(inquiry.resolver.bases, owners[0])
    names = (re.split(r"[.\\]", edge.name)[-1] for edge in bases if edge.target is None)
    trait = next((name for name in names if name.endswith("Trait")), None)
    return trait and f"its class uses the trait {trait}, which is not in this tree"


def _list_member_reasons(inquiry: Inquiry, unit: UnitId, owners: list[UnitId], language: str) -> Iterator[str]:
    definition = inquiry.get_unit(unit)
    owner = inquiry.get_unit(owners[0])
    # A member of a private interface is not exported, but it is as visible as the interface.
    is_visible = definition.exported or language == "java" or owner.kind == "interface"
    if "private " in definition.signature or not is_visible:
        return
    if definition.name == "value" and "@interface" in owner.signature:
        yield "an annotation can set it without its name"
    if language != "rust" and any(_exposes_others(language, inquiry.get_unit(one)) for one in owners):
        yield f"its class {owner.name} is decorated"
    if language in ("php", "csharp", "ruby", "java") and _matches(_FRAMEWORK_FUNCTIONS, language, owner):
        yield f"frameworks call the methods of a class such as {owner.name}"
    if owner.kind == "interface" and language == "java" and inquiry.list_members(owners[0])[1:] == [unit]:
        yield "it is the only method of its interface, so lambdas may implement it"
    is_accessor = definition.kind == "property" if language == "csharp" else _ACCESSOR.fullmatch(definition.name)
    is_accessor = is_accessor and len(definition.parameters) == definition.name.startswith("set")
    if is_accessor and "static " not in definition.signature and (sign := _find_sign(inquiry, _BINDING_NAMES, unit)):
        yield f"it is a property, and this tree uses properties by reflection ({sign})"
    if language == "go" and _may_satisfy_interface(inquiry, unit, owner):
        yield "it may implement an interface of another package"


def _may_satisfy_interface(inquiry: Inquiry, method: UnitId, owner: Unit) -> bool:
    unit = inquiry.get_unit(method)
    types = " ".join([unit.return_type, *(parameter.type for parameter in unit.parameters)])
    if not owner.exported or _GO_INTERFACE_NOTE.search(unit.docstring) or _OUTSIDE_TYPE.search(types):
        return True
    return any(find_lines(inquiry, method.path, re.compile(rf"_ +\w+\.\w+ += .*\b{re.escape(owner.name)}\b")))


def _describe_handover(inquiry: Inquiry, member: Unit, owners: list[UnitId], search: TextSearch) -> str | None:
    """Describe where the tree hands a member's class to code that finds its methods at run time."""
    if member.kind not in ("method", "property") or inquiry.view.language(owners[0].path) not in _CLASS_VALUES:
        return None
    key = _describe_handover, member.exported, *owners
    if key in inquiry.view.memo:
        return cast("str | None", inquiry.view.memo[key])
    family = list_descendants(inquiry, owners)
    places = (place for one in family for place in _find_handovers(inquiry, one, search, is_public=member.exported))
    reason = next((f"its class is passed on at {place}" for place in places), None)
    if not inquiry.partial:
        inquiry.view.memo[key] = reason
    return reason


def _find_handovers(inquiry: Inquiry, owner: UnitId, search: TextSearch, *, is_public: bool) -> Iterator[str]:
    name = inquiry.get_unit(owner).name
    paths = sorted(filter(inquiry.has_edges, find_files(inquiry, [name])))

    def find(*forms: str) -> Iterator[str]:
        pattern = re.compile(f"(?:{'|'.join(forms).replace('NAME', re.escape(name))}).*", re.MULTILINE)
        for path in inquiry.iterate_until_deadline(paths):
            lines = find_lines(inquiry, path, pattern) if name in inquiry.read_text(path) else ()
            yield from (f"{path}:{number}" for number, line in lines if not _NO_HANDOVER.search(line))

    if not is_public:
        yield from find(_REFLECTED_CLASS)
        return
    yield from find(_REFLECTED_CLASS, _REGISTERED_OBJECT)
    as_value = find(_CLASS_VALUES[inquiry.view.language(owner.path) or ""], r"""[.:\\]NAME["':]""")
    place = next(chain(as_value, (mention.place for mention in search.find_in_other_files(owner))), None)
    # Other code calls the methods of a class that the tree passes on but never instantiates.
    if place and not any(edge.certainty == "certain" for edge in inquiry.ask(inquiry.resolver.callers, owner)):
        yield place


def _describe_loaded_module(inquiry: Inquiry, unit: UnitId) -> str | None:
    """Describe why a Python module that nothing imports may be loaded by its name."""
    key = _describe_loaded_module, unit.path
    place = inquiry.view.memo[key] if key in inquiry.view.memo else _find_module_name(inquiry, unit.path)
    if not inquiry.partial:
        inquiry.view.memo[key] = place
    return f"its module may be loaded by name at {place}" if place else None


def _find_module_name(inquiry: Inquiry, module: str) -> str | None:
    *folders, stem = module.removesuffix(".py").removesuffix("/__init__").split("/")
    if not folders or inquiry.ask(inquiry.resolver.importers, module):
        return None
    package = re.escape(folders[-1])
    pattern = re.compile(
        rf"""["'=] ?(?:\w+\.)*{package}\.(?:(?:{re.escape(stem)})?["']|{re.escape(stem)}$|\{{|%s)""", re.MULTILINE
    )
    for path in sorted(find_files(inquiry, folders[-1:])):
        for number, _ in find_lines(inquiry, path, pattern):
            return f"{path}:{number}"
    return None


def _describe_surroundings(inquiry: Inquiry, unit: UnitId, language: str) -> str | None:
    """Describe a macro call or an attribute around a definition. Neither is a symbol, so the source is read."""
    definition = inquiry.get_unit(unit)
    source = normalize_source(inquiry.view.read_file(unit.path) or b"")
    if language != "rust" and definition.kind != "macro" and definition.name.isupper() and not definition.return_type:
        return "it is defined by a macro call"
    start = definition.start_byte
    # Brackets are balanced before the last line that closes a top-level block.
    code = _NOT_CODE.sub(b"", source[source.rfind(b"\n}\n", 0, start) + 1 : start])
    for header in _list_open_headers(code):
        if _MACRO_HEADER.search(header) and (language != "rust" or b"!" in header):
            return "it is defined inside a macro"
        for attribute in _ATTRIBUTE.findall(header):
            text = attribute.decode(errors="replace")
            if not (_INERT_DECORATOR.match(text) or _LOCAL_DECORATOR.match(text)):
                return "the block around it has an attribute"
    return None


def _list_open_headers(code: bytes) -> list[bytes]:
    """List the text before each bracket that is still open at the end, back to the previous statement."""
    opened: list[tuple[int, int]] = []
    start = 0
    for bracket in _BRACKET.finditer(code):
        if bracket[0] in b"([{":
            opened.append((start, bracket.start()))
            start = bracket.end()
        elif bracket[0] in b")]":
            start = opened.pop()[0] if opened else bracket.end()
        else:
            del opened[len(opened) - (bracket[0] == b"}") :]
            start = bracket.end()
    return [code[first:last] for first, last in opened]


def _find_reading_script(inquiry: Inquiry, path: str) -> str | None:
    """Return a `path:line` at which a build script that searches text names a file or a folder above it."""
    named = _list_named_paths(inquiry)
    return next((place for name, place in named.items() if f"/{name}/" in f"/{path}/"), None)


def _list_named_paths(inquiry: Inquiry) -> dict[str, str]:
    named: dict[str, str] | None = inquiry.view.memo.get(_list_named_paths)
    if named is None:
        named = {}
        for script in sorted(filter(inquiry.has_edges, filter(_BUILD_SCRIPT.search, inquiry.view.sources))):
            if any(find_lines(inquiry, script, _READS_CODE)):
                for number, line in enumerate(inquiry.read_lines(script), 1):
                    names = {name.lstrip("./").rstrip("/") for name in _STRING_PATH.findall(line)}
                    named |= dict.fromkeys(sorted(names - _SOURCE_ROOTS), f"{script}:{number}")
        inquiry.view.memo[_list_named_paths] = named
    return named


def _find_passed_instance(inquiry: Inquiry, owners: list[UnitId]) -> str | None:
    """Return a `path:line` at which an instance of the types or their subtypes may reach code outside the tree."""
    own_name = _SELF.get(inquiry.view.language(owners[0].path) or "")
    if own_name is None:
        return None
    key = _find_passed_instance, *owners
    place: str | None = (
        inquiry.view.memo[key] if key in inquiry.view.memo else _search_family(inquiry, owners, own_name)
    )
    if not inquiry.partial:
        inquiry.view.memo[key] = place
    return place


def _search_family(inquiry: Inquiry, owners: list[UnitId], own_name: str) -> str | None:
    for owner in list_descendants(inquiry, owners):
        definition = inquiry.get_unit(owner)
        lines = _find_outside_calls(inquiry, owner.path, own_name)
        if line := next((one for one in lines if definition.line <= one <= definition.end_line), None):
            return f"{owner.path}:{line}"
        for edge in inquiry.ask(inquiry.resolver.callers, owner):
            if line := _follow_instance(inquiry, owner, edge.source.path, edge.line):
                return f"{edge.source.path}:{line}"
    return None


def _follow_instance(inquiry: Inquiry, owner: UnitId, path: str, line: int) -> int | None:
    """Return the line that passes on the instance which `line` creates."""
    # The previous line may open the list of arguments.
    text = "\n".join(inquiry.read_lines(path)[max(line - 2, 0) : line])
    name = re.escape(inquiry.get_unit(owner).name)
    creation = re.compile(rf"(?:new )?(?:\w*[.\\]|\w+::)*\b{name}\b{_NO_MEMBER_FOLLOWS}")
    for match in creation.finditer(text, text.rfind("\n") + 1):
        before = text[: match.start()]
        if _ARGUMENT_OR_ITEM.search(before) or (_RETURN.search(before) and not _has_called_method(inquiry, owner)):
            return line
        if assignment := _ASSIGNMENT.search(before):
            if not _OWN_VARIABLE.fullmatch(assignment["target"]):
                return line
            return next(_find_outside_calls(inquiry, path, assignment["target"]), None)
    return None


def _has_called_method(inquiry: Inquiry, owner: UnitId) -> bool:
    """Check whether code outside a class calls one of its public methods."""
    members = inquiry.list_members(owner)
    methods = (one for one in members if inquiry.get_unit(one).kind == "method" and inquiry.get_unit(one).exported)
    edges = (edge for one in methods for edge in inquiry.ask(inquiry.resolver.callers, one))
    return any(edge.kind == "call" and edge.source not in members for edge in edges)


def _find_outside_calls(inquiry: Inquiry, path: str, variable: str) -> Iterator[int]:
    """Yield the lines that pass a variable to a function outside the tree, or that list it on a line of its own."""
    value = re.compile(rf"(?:[(\[,:=]|=>|^)\s*{re.escape(variable)}\s*[,)\]}}]")
    text = _FIRST_PARAMETER.sub(r"\1", "\n".join(inquiry.read_lines(path)))
    for number, line in enumerate(text.split("\n"), 1):
        if variable in line and value.search(line):
            calls = [edge for edge in inquiry.ask(inquiry.resolver.calls_in, path) if edge.line == number]
            if not calls or any(edge.target is None and not _INERT_CALL.search(edge.name) for edge in calls):
                yield number
