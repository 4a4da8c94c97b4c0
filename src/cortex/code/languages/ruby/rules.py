"""Name resolution rules for Ruby. All files share one namespace of constants, with or without `require`."""

from posixpath import dirname

from cortex.code.languages.library import index_results, split_names
from cortex.code.languages.rules import LanguageRules
from cortex.code.languages.tree_view import join_path, list_ancestors

KERNEL_METHODS = split_names("""
    abort block_given? catch exit fail format freeze loop p pp print printf puts raise rand require sleep sprintf
    system throw warn __FILE__ __LINE__ __dir__ __method__ Array Float Integer String
""")
_CORE_CLASSES = split_names("""
    ARGV ArgumentError Array Class Comparable Date Dir ENV Enumerable File FileUtils Float Hash IO Integer
    JSON Kernel Math Monitor Mutex NotImplementedError Pathname Process Queue Range Regexp RuntimeError Set
    StandardError String StringIO Symbol Thread Time URI YAML
""")
_HOOKS = split_names("""
    to_s to_str to_a to_ary to_h to_proc inspect each hash eql? coerce call method_missing respond_to_missing?
    initialize_copy included extended inherited prepended
""")
_LOAD_FOLDERS = ("lib", "spec", "test", "")


class RubyRules(LanguageRules):
    """Ruby's resolution rules. A module is a file, and is used only for dependencies between files."""

    family = "ruby"
    constructors = ("initialize",)
    implicit_receiver = True
    shared_namespaces = True
    vague_types = frozenset({"Comparable", "Enumerable"})
    own_class_names = frozenset({"class"})
    library_results = index_results(
        {
            "subject": ".freeze .dup .clone .tap .each .select .reject .sort .sort_by .uniq .compact .reverse .to_a",
            "element": ".first .last .pop .shift .find .detect .sample",
            "item": ".fetch .[]",
            "elements": ".keys",
            "values": ".values",
            "string": ".to_s .inspect .join",
        }
    )

    def find_module(self, path: str, specifier: str) -> str | None:
        if specifier.startswith("."):
            folders = [dirname(path)]
        else:
            folders = [join_path(ancestor, name) for ancestor in list_ancestors(path) for name in _LOAD_FOLDERS]
        files = (join_path(folder, specifier.removesuffix(".rb") + ".rb") for folder in folders)
        return next((file for file in files if file != path and self.tree.has_file(file)), None)

    def global_name(self, name: str) -> str | None:
        """Accept only core names. Others may be defined at run time, or be base classes that generate methods."""
        return name if name in KERNEL_METHODS or name in _CORE_CLASSES else None

    def is_called_implicitly(self, name: str) -> bool:
        return name in _HOOKS or not (name[0].isalpha() or name[0] == "_")
