import com.sun.source.tree.CompilationUnitTree;
import com.sun.source.tree.ExpressionStatementTree;
import com.sun.source.tree.MemberReferenceTree;
import com.sun.source.tree.MemberSelectTree;
import com.sun.source.tree.MethodInvocationTree;
import com.sun.source.tree.MethodTree;
import com.sun.source.tree.NewClassTree;
import com.sun.source.tree.Tree;
import com.sun.source.tree.TryTree;
import com.sun.source.util.JavacTask;
import com.sun.source.util.TreePath;
import com.sun.source.util.TreePathScanner;
import com.sun.source.util.Trees;
import java.io.BufferedOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import javax.lang.model.element.Element;
import javax.lang.model.element.ElementKind;
import javax.lang.model.element.ExecutableElement;
import javax.lang.model.element.TypeElement;
import javax.lang.model.type.TypeMirror;
import javax.lang.model.util.ElementFilter;
import javax.tools.ToolProvider;

/**
 * Lists the methods of a clone and their uses with javac, for compare_compilers.py.
 *
 * <p>The argument is the clone's root, and standard input has its files. They are compiled together, and errors are
 * ignored.
 */
public class ListCalls extends TreePathScanner<Void, Void> {
    private static final PrintStream OUTPUT =
            new PrintStream(new BufferedOutputStream(System.out), false, StandardCharsets.UTF_8);
    private static final Map<Element, Integer> IDS = new HashMap<>();

    private final JavacTask task;
    private final Trees trees;
    private final CompilationUnitTree file;
    private final String path;

    private ListCalls(JavacTask task, CompilationUnitTree file, Path root) {
        this.task = task;
        this.trees = Trees.instance(task);
        this.file = file;
        this.path = root.relativize(Path.of(file.getSourceFile().toUri())).toString().replace('\\', '/');
    }

    public static void main(String[] arguments) throws IOException {
        Path root = Path.of(arguments[0]);
        List<Path> paths = new String(System.in.readAllBytes(), StandardCharsets.UTF_8).lines()
                .filter(name -> !name.endsWith("module-info.java")).map(root::resolve).toList();
        if (paths.isEmpty()) {
            return;
        }
        var compiler = ToolProvider.getSystemJavaCompiler();
        var files = compiler.getStandardFileManager(null, null, StandardCharsets.UTF_8);
        var options = List.of("-proc:none", "-XDshould-stop.ifError=FLOW", "-Xmaxerrs", "999999");
        var task = (JavacTask) compiler.getTask(
                null, files, diagnostic -> {}, options, null, files.getJavaFileObjectsFromPaths(paths));
        var parsed = task.parse();
        task.analyze();
        for (CompilationUnitTree file : parsed) {
            ListCalls lister = new ListCalls(task, file, root);
            print("file", lister.path);
            lister.scan(file, null);
        }
        OUTPUT.flush();
    }

    @Override
    public Void visitMethod(MethodTree tree, Void unused) {
        // A generated constructor has no end position.
        if (trees.getElement(getCurrentPath()) instanceof ExecutableElement method && findEnd(tree) > 0) {
            Element owner = method.getEnclosingElement();
            boolean isConstructor = method.getKind() == ElementKind.CONSTRUCTOR;
            long position = isConstructor ? findStart(tree.getBody()) : findEnd(tree.getReturnType());
            print("function", identify(method), path, findLine(position), (isConstructor ? owner : method).getSimpleName());
            listBases(method, owner.asType());
        }
        return super.visitMethod(tree, unused);
    }

    @Override
    public Void visitMethodInvocation(MethodInvocationTree tree, Void unused) {
        long namePosition = findEnd(tree.getMethodSelect());
        if (namePosition > 0 && !(trees.getElement(getCurrentPath()) instanceof ExecutableElement)) {
            Object name = tree.getMethodSelect() instanceof MemberSelectTree select ? select.getIdentifier() : tree.getMethodSelect();
            print("unresolved", path, findLine(namePosition), name);
        }
        // An implicit super() has no end position.
        listUse(namePosition > 0 ? "call" : "value", tree, Math.max(namePosition, findStart(tree)));
        return super.visitMethodInvocation(tree, unused);
    }

    @Override
    public Void visitNewClass(NewClassTree tree, Void unused) {
        listUse("call", tree, findStart(tree));
        listBaseConstructors(trees.getElement(getCurrentPath()), tree);
        return super.visitNewClass(tree, unused);
    }

    @Override
    public Void visitTry(TryTree tree, Void unused) {
        for (Tree resource : tree.getResources()) {
            TypeMirror type = trees.getTypeMirror(new TreePath(getCurrentPath(), resource));
            if (type != null && task.getTypes().asElement(type) instanceof TypeElement owner) {
                for (ExecutableElement method : ElementFilter.methodsIn(task.getElements().getAllMembers(owner))) {
                    if (method.getSimpleName().contentEquals("close") && method.getParameters().isEmpty()) {
                        printUse("value", method, resource, findStart(resource));
                    }
                }
            }
        }
        return super.visitTry(tree, unused);
    }

    @Override
    public Void visitMemberReference(MemberReferenceTree tree, Void unused) {
        listUse("value", tree, findEnd(tree));
        return super.visitMemberReference(tree, unused);
    }

    private void listBases(ExecutableElement method, TypeMirror type) {
        for (TypeMirror base : task.getTypes().directSupertypes(type)) {
            if (task.getTypes().asElement(base) instanceof TypeElement element) {
                for (ExecutableElement other : ElementFilter.methodsIn(element.getEnclosedElements())) {
                    if (task.getElements().overrides(method, other, (TypeElement) method.getEnclosingElement())) {
                        print("base", identify(method), identify(other));
                    }
                }
                listBases(method, base);
            }
        }
    }

    private void listUse(String kind, Tree tree, long namePosition) {
        if (namePosition > 0 && trees.getElement(getCurrentPath()) instanceof ExecutableElement method) {
            printUse(kind, method, tree, namePosition);
        }
    }

    /** Lists the constructors that a generated one runs. It has no line of its own, so its caller uses them. */
    private void listBaseConstructors(Element constructor, Tree caller) {
        TreePath declared = constructor == null ? null : trees.getPath(constructor);
        if (declared != null && declared.getLeaf() instanceof MethodTree method
                && trees.getSourcePositions().getEndPosition(declared.getCompilationUnit(), method) < 0
                && method.getBody().getStatements().stream().findFirst().orElse(null) instanceof ExpressionStatementTree first
                && trees.getElement(new TreePath(declared, first.getExpression())) instanceof ExecutableElement base) {
            printUse("value", base, caller, findStart(caller));
            listBaseConstructors(base, caller);
        }
    }

    private void printUse(String kind, Element method, Tree tree, long namePosition) {
        print(kind, identify(method), path, findLine(findStart(tree)), findLine(namePosition));
    }

    private long findStart(Tree tree) {
        return trees.getSourcePositions().getStartPosition(file, tree);
    }

    private long findEnd(Tree tree) {
        return trees.getSourcePositions().getEndPosition(file, tree);
    }

    private long findLine(long position) {
        return file.getLineMap().getLineNumber(position);
    }

    private static int identify(Element method) {
        return IDS.computeIfAbsent(method, key -> IDS.size());
    }

    private static void print(Object... fields) {
        OUTPUT.println(String.join("\t", Arrays.stream(fields).map(String::valueOf).toList()));
    }
}
