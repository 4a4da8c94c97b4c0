// List the functions of a clone and their uses with the TypeScript compiler, for compare_compilers.py.
//
// The argument is the clone's root, and standard input has its files. Each file is compiled with the options of the
// nearest tsconfig.json. Top-level functions and the methods of classes are listed.
const fs = require("node:fs");
const path = require("node:path");

const root = process.argv[2];
const ts = require("node:module").createRequire(path.join(root, "package.json"))("typescript");
const records = new Set();

const print = (...fields) => records.add(fields.join("\t"));
const getPath = (node) => path.relative(root, node.getSourceFile().fileName).replaceAll(path.sep, "/");
const getLine = (node) => node.getSourceFile().getLineAndCharacterOfPosition(node.getStart()).line + 1;
const isInClone = (file) => file && !path.relative(root, file).startsWith("..");
const isFunctionValue = (node) => node && (ts.isArrowFunction(node) || ts.isFunctionExpression(node));

function walk(node, visit) {
  visit(node);
  ts.forEachChild(node, (child) => walk(child, visit));
}

function isListed(node) {
  if (!node.name || !ts.isMemberName(node.name)) return false;
  if (ts.isFunctionDeclaration(node)) return node.body && ts.isSourceFile(node.parent);
  if (ts.isVariableDeclaration(node)) return isFunctionValue(node.initializer) && ts.isSourceFile(node.parent.parent.parent);
  const isMethod = ts.isMethodDeclaration(node) ? node.body : ts.isPropertyDeclaration(node) && isFunctionValue(node.initializer);
  return isMethod && ts.isClassLike(node.parent);
}

/** Return an id that a function shares with its overload signatures, and with the variable that it initializes. */
function identify(checker, declaration) {
  const named = isFunctionValue(declaration) && isListed(declaration.parent) ? declaration.parent : declaration;
  const overloads = (named.name && checker.getSymbolAtLocation(named.name)?.declarations) || [];
  const listed = isListed(named) ? named : overloads.find((one) => one.kind === named.kind && isListed(one)) ?? named;
  return `${getPath(listed)}:${listed.getStart()}`;
}

function listBases(checker, method, owner, seen = new Set()) {
  for (const base of (owner.heritageClauses ?? []).flatMap((clause) => clause.types)) {
    const type = checker.getTypeAtLocation(base);
    for (const declaration of type.getProperty(method.name.text)?.declarations ?? []) {
      print("base", identify(checker, method), identify(checker, declaration));
    }
    for (const declaration of type.getSymbol()?.declarations ?? []) {
      if (!seen.has(declaration)) listBases(checker, method, declaration, seen.add(declaration));
    }
  }
}

/** Return the expression that a name ends, such as `(cart.total)!` for `total`. */
function findExpression(name) {
  let expression = ts.isPropertyAccessExpression(name.parent) && name.parent.name === name ? name.parent : name;
  while (ts.isNonNullExpression(expression.parent) || ts.isParenthesizedExpression(expression.parent)) {
    expression = expression.parent;
  }
  return expression;
}

function isCalled(expression) {
  const { parent } = expression;
  if (ts.isCallOrNewExpression(parent) || ts.isDecorator(parent)) return parent.expression === expression;
  if (ts.isJsxOpeningLikeElement(parent)) return parent.tagName === expression;
  return ts.isTaggedTemplateExpression(parent) && parent.tag === expression;
}

function listUse(checker, name) {
  const { parent } = name;
  const isShorthand = ts.isShorthandPropertyAssignment(parent);
  const isDeclared = parent.name === name && !ts.isPropertyAccessExpression(parent) && !isShorthand;
  if (isDeclared || ts.isImportOrExportSpecifier(parent)) return;
  let symbol = isShorthand ? checker.getShorthandAssignmentValueSymbol(parent) : checker.getSymbolAtLocation(name);
  if (symbol && symbol.flags & ts.SymbolFlags.Alias) symbol = checker.getAliasedSymbol(symbol);
  if (!symbol?.declarations?.length) return print("unresolved", getPath(name), getLine(name), name.text);
  const expression = findExpression(name);
  const isCall = isCalled(expression);
  const printUse = (kind, declaration) =>
    print(kind, identify(checker, declaration), getPath(name), getLine(isCall ? expression : name), getLine(name));
  for (const declaration of symbol.declarations) {
    if (isCall || isListed(declaration)) printUse(isCall ? "call" : "value", declaration);
  }
  // A call of a variable also uses the function whose type the variable has.
  const signatures = isCall ? checker.getTypeOfSymbolAtLocation(symbol, name).getNonNullableType().getCallSignatures() : [];
  for (const { declaration } of signatures) {
    if (declaration) printUse("value", declaration);
  }
}

/** Map the clone's own packages to their sources, so that their imports resolve without a build. */
function findOwnPackages(files) {
  const manifests = new Set(files.map((file) => ts.findConfigFile(path.dirname(file), ts.sys.fileExists, "package.json")));
  const paths = {};
  for (const manifest of [...manifests].filter(isInClone)) {
    const { name, source } = ts.readConfigFile(manifest, ts.sys.readFile).config ?? {};
    const entry = path.join(path.dirname(manifest), typeof source === "string" ? source : "src/index.ts");
    if (name && ts.sys.fileExists(entry)) paths[name] = [entry];
  }
  return paths;
}

function readConfig(configPath, ownPackages) {
  const host = { ...ts.sys, onUnRecoverableConfigFileDiagnostic() {} };
  const config = configPath && ts.getParsedCommandLineOfConfigFile(configPath, {}, host);
  const defaults = { target: ts.ScriptTarget.ESNext, moduleResolution: ts.ModuleResolutionKind.Bundler, jsx: ts.JsxEmit.Preserve };
  const paths = { ...ownPackages, ...config?.options?.paths };
  const options = { ...defaults, pathsBasePath: root, ...config?.options, paths, noEmit: true };
  return { options, included: new Set(config?.fileNames?.map(path.normalize)) };
}

const allFiles = fs.readFileSync(0, "utf8").split("\n").filter(Boolean).map((name) => path.join(root, name));
const ownPackages = findOwnPackages(allFiles);
const filesByConfig = new Map();
for (const file of allFiles) {
  const nearest = ts.findConfigFile(path.dirname(file), ts.sys.fileExists);
  const configPath = isInClone(nearest) ? nearest : "";
  if (!filesByConfig.has(configPath)) filesByConfig.set(configPath, []);
  filesByConfig.get(configPath).push(file);
}
for (const [configPath, nearFiles] of filesByConfig) {
  const { options, included } = readConfig(configPath, ownPackages);
  // Projects often leave out their tests. A declaration file that they leave out could hide one of their modules.
  const files = nearFiles.filter((file) => !included.size || included.has(file) || !/\.d\.[mc]?ts$/.test(file));
  const program = ts.createProgram(files, options);
  const checker = program.getTypeChecker();
  for (const source of files.map((file) => program.getSourceFile(file)).filter(Boolean)) {
    print("file", getPath(source));
    walk(source, (node) => {
      if (ts.isMemberName(node)) listUse(checker, node);
      if (!isListed(node)) return;
      print("function", identify(checker, node), getPath(node), getLine(node.name), node.name.text);
      if (ts.isClassLike(node.parent)) listBases(checker, node, node.parent);
    });
  }
}
process.stdout.write([...records].join("\n"));
