// List the functions of a clone and their uses with go/types, for compare_compilers.py.
//
// The argument is the clone's root, and standard input has its files. Imports are read from the clone's own modules and
// from the standard library, so nothing is downloaded. Other imports stay unresolved.
package main

import (
	"bufio"
	"fmt"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
)

var modulePattern = regexp.MustCompile(`(?m)^module\s+"?([^\s"]+)`)
var ignoredFolder = regexp.MustCompile(`(^|/)(testdata|vendor)(/|$)`)
var uncallable = map[string]bool{"init": true, "main": true, "_": true}

type clone struct {
	root     string
	files    *token.FileSet
	standard types.Importer
	folders  map[string]string // by import path
	imported map[string]*types.Package
	// The positions of methods, and of the interface methods that are used, by name and number of parameters and results.
	methods, interfaceMethods map[string]map[string]bool
	output                    *bufio.Writer
}

// Import implements types.Importer.
func (c *clone) Import(importPath string) (*types.Package, error) {
	folder, isOwn := c.folders[importPath]
	if !isOwn {
		if host, _, _ := strings.Cut(importPath, "/"); strings.Contains(host, ".") {
			return nil, fmt.Errorf("%s is outside the clone", importPath)
		}
		return c.standard.Import(importPath)
	}
	if _, isKnown := c.imported[importPath]; !isKnown {
		c.imported[importPath] = nil // ends an import cycle
		listed, _ := build.ImportDir(folder, 0)
		c.imported[importPath] = c.check(importPath, c.parse(folder, listed.GoFiles), nil)
	}
	if c.imported[importPath] == nil {
		return nil, fmt.Errorf("%s imports itself", importPath)
	}
	return c.imported[importPath], nil
}

func (c *clone) parse(folder string, names []string) (parsed []*ast.File) {
	for _, name := range names {
		if file, _ := parser.ParseFile(c.files, filepath.Join(folder, name), nil, 0); file != nil {
			parsed = append(parsed, file)
		}
	}
	return parsed
}

// check ignores type errors, which every unresolved import causes.
func (c *clone) check(importPath string, files []*ast.File, info *types.Info) *types.Package {
	config := types.Config{Importer: c, Error: func(error) {}, FakeImportC: true, IgnoreFuncBodies: info == nil}
	checked, _ := config.Check(importPath, c.files, files, info)
	return checked
}

func (c *clone) locate(position token.Pos) (string, int) {
	place := c.files.PositionFor(position, false)
	relative, _ := filepath.Rel(c.root, place.Filename)
	return filepath.ToSlash(relative), place.Line
}

func (c *clone) identify(function *types.Func) string {
	return c.files.PositionFor(function.Origin().Pos(), false).String()
}

func (c *clone) addByShape(table map[string]map[string]bool, method *types.Func) {
	signature := method.Type().(*types.Signature)
	shape := fmt.Sprint(method.Name(), " ", signature.Params().Len(), signature.Results().Len())
	if table[shape] == nil {
		table[shape] = map[string]bool{}
	}
	table[shape][c.identify(method)] = true
}

func (c *clone) listFile(file *ast.File, info *types.Info) {
	name, _ := c.locate(file.Package)
	fmt.Fprintf(c.output, "file\t%s\n", name)
	calls := map[*ast.Ident]token.Pos{}
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			function, isFunction := info.Defs[node.Name].(*types.Func)
			if isFunction && !uncallable[node.Name.Name] {
				_, line := c.locate(node.Name.Pos())
				fmt.Fprintf(c.output, "function\t%s\t%s\t%d\t%s\n", c.identify(function), name, line, node.Name.Name)
				if node.Recv != nil {
					c.addByShape(c.methods, function)
				}
			}
		case *ast.CallExpr:
			calls[findCalledName(node.Fun)] = node.Pos()
		case *ast.Ident:
			if function, isFunction := info.Uses[node].(*types.Func); isFunction {
				kind, start := "value", node.Pos()
				if call, isCall := calls[node]; isCall {
					kind, start = "call", call
				}
				_, firstLine := c.locate(start)
				_, line := c.locate(node.Pos())
				fmt.Fprintf(c.output, "%s\t%s\t%s\t%d\t%d\n", kind, c.identify(function), name, firstLine, line)
				if receiver := function.Type().(*types.Signature).Recv(); receiver != nil && types.IsInterface(receiver.Type()) {
					c.addByShape(c.interfaceMethods, function)
				}
			} else if _, isCall := calls[node]; isCall && info.Uses[node] == nil {
				_, line := c.locate(node.Pos())
				fmt.Fprintf(c.output, "unresolved\t%s\t%d\t%s\n", name, line, node.Name)
			}
		}
		return true
	})
}

func findCalledName(callee ast.Expr) *ast.Ident {
	switch callee := callee.(type) {
	case *ast.Ident:
		return callee
	case *ast.SelectorExpr:
		return callee.Sel
	case *ast.ParenExpr:
		return findCalledName(callee.X)
	case *ast.IndexExpr:
		return findCalledName(callee.X)
	case *ast.IndexListExpr:
		return findCalledName(callee.X)
	}
	return nil
}

// findImportPath derives a folder's import path from the nearest go.mod.
func findImportPath(root, folder string) string {
	if manifest, err := os.ReadFile(filepath.Join(root, folder, "go.mod")); err == nil {
		if match := modulePattern.FindSubmatch(manifest); match != nil {
			return string(match[1])
		}
	}
	if folder == "." {
		return "clone"
	}
	return findImportPath(root, path.Dir(folder)) + "/" + path.Base(folder)
}

func main() {
	build.Default.CgoEnabled = false
	c := clone{
		root: os.Args[1], files: token.NewFileSet(), output: bufio.NewWriter(os.Stdout),
		folders: map[string]string{}, imported: map[string]*types.Package{},
		methods: map[string]map[string]bool{}, interfaceMethods: map[string]map[string]bool{},
	}
	defer c.output.Flush()
	c.standard = importer.ForCompiler(c.files, "source", nil)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		folder := path.Dir(input.Text())
		if !ignoredFolder.MatchString(folder) {
			c.folders[findImportPath(c.root, folder)] = filepath.Join(c.root, folder)
		}
	}
	for importPath, folder := range c.folders {
		listed, _ := build.ImportDir(folder, 0)
		packages := map[string][]string{"": append(listed.GoFiles, listed.TestGoFiles...), "_test": listed.XTestGoFiles}
		for suffix, names := range packages {
			files := c.parse(folder, names)
			info := &types.Info{Uses: map[*ast.Ident]types.Object{}, Defs: map[*ast.Ident]types.Object{}}
			c.check(importPath+suffix, files, info)
			for _, file := range files {
				c.listFile(file, info)
			}
		}
	}
	// Go has no `implements` clause, so a method counts as implementing each interface method of its shape.
	for shape, methods := range c.methods {
		for method := range methods {
			for base := range c.interfaceMethods[shape] {
				fmt.Fprintf(c.output, "base\t%s\t%s\n", method, base)
			}
		}
	}
}
