"""Matches by name that the language's rules exclude, and the choice among overloads.

In each case `TARGET` marks the line of a function. A comment marks each line that calls it or passes it on with its certainty.
"""

import re

import pytest

from cortex.bench.code.accuracy import build_tree
from cortex.code.resolve.resolver import Resolver
from cortex.code.units import UnitId

CASES = {
    "java: an array selects the variable arguments": {
        "V.java": """class V {
            static final String[] ALL = {"a"};
            void drop(String one) {}
            void drop(String... many) {} // TARGET
            void all() { drop(ALL); } // certain
            void two() { drop("a", "b"); } // certain
            void one() { drop("a"); }
        }"""
    },
    "java: an annotated enum constant calls its constructor on its own line": {
        "E.java": """enum E {
            @Deprecated
            OLD(1); // certain
            E(int n) {} // TARGET
        }"""
    },
    "c++: a lone function with other parameters may not be the one that is called": {
        "a.h": "struct File { void remove(int a, int b, int c = 0); void clear(); };",
        "a.cpp": """#include "a.h"
            void File::remove(int a, int b, int c) {} // TARGET
            void File::clear() { remove(1, 2); } // certain
            void all(File& f) { f.remove(1, 2, 3); } // certain
            void few(File& f) { f.remove(1); } // possible
            void many(File& f) { f.remove(1, 2, 3, 4); } // possible
        """,
    },
    "java: the JDK's constants and factories have types": {
        "T.java": """import java.nio.charset.*; import java.nio.file.*; import java.nio.file.attribute.FileTime;
        class T {
            void put(Charset c, FileTime t, int... flags) {} // TARGET
            void put(String c, FileTime t, int... flags) {}
            void put(Charset c, Path t) {}
            void a() { put(StandardCharsets.UTF_8, FileTime.fromMillis(1)); } // certain
            void b(FileTime t) { put(Charset.defaultCharset(), t); } // certain
            void c(FileTime t) { put(StandardCharsets.UTF_8.name(), t); }
        }"""
    },
    "typescript: a class does not fit an interface whose call lacks its arguments": {
        "a.ts": """export interface Box { get(): number; set(n: number): void }
        export class Table<K> {
            get(key: K) { return 1 } // TARGET
            set(key: K, n: number) {}
        }
        export const read = (box: Box) => box.get()
        export const look = (table: Table<string>) => table.get("a") // certain"""
    },
    "java: an iterator is not a collection": {
        "J.java": """import java.util.*;
        class J {
            static void glue(Collection<?> c) { glue(c.iterator()); } // certain
            static void glue(Iterator<?> i) {} // TARGET
            static void list(ArrayList<String> l) { glue(l); }
        }"""
    },
    "java: widening comes before boxing": {
        "K.java": """import java.util.*;
        class K {
            void put(long n) {} // TARGET
            void put(double n) {}
            void put(Integer n) {}
            void put(Object n) {}
            void size(List<String> l) { put(l.size()); } // certain
            void sum(Byte b) { put(b + 1); } // certain
            void limit() { put(Long.MAX_VALUE); } // certain
            void boxed(Integer n) { put(n); }
            void half() { put(0.5f); }
            void none() { put(null); }
        }"""
    },
    "java: a lone method with other parameters is not the one that is called": {
        "L.java": """class L extends java.util.ArrayList<String> {
            void add(int a, int b, int c) {} // TARGET
            void own() { add(1, 2, 3); } // certain
            void inherited(L l) { l.add("a"); }
        }"""
    },
    "java: only a generic library call can return a class of the tree": {
        "a/Box.java": """package a;
        public class Box {
            public void shut(String why) {} // TARGET
        }""",
        "b/Use.java": """package b;
        import a.Box;
        import lib.Lib;
        import lib.Holder;
        import static lib.Checks.assertThat;
        class Use {
            void plain() { Lib.open("a").next(1).shut("a"); }
            void strings(Holder<String> h) { h.take().shut("a"); }
            void checked(Box b) { assertThat(b).shut("a"); }
            void passed(Box b) { Lib.verify(b).shut("a"); } // possible
            void made() { Lib.make(Box.class).shut("a"); } // possible
            void named() { Lib.<Box>make().shut("a"); } // possible
            void held(Holder<Box> h) { h.unwrap().shut("a"); } // possible
            void generated() { DaggerApp.create().box().shut("a"); } // possible
            void count(Box b) { Lib.verify(b).shut(); }
            void type(Box b) { Lib.verify(b).shut(1); }
        }""",
    },
    "java: a method without a modifier stays in its package": {
        "a/Box.java": """package a;
        public class Box {
            void shut() {} // TARGET
        }""",
        "test/Near.java": """package a;
        class Near { void go(Box b) { lib.Lib.verify(b).shut(); } } // possible""",
        "b/Far.java": "package b;\nclass Far { void go(a.Box b) { lib.Lib.verify(b).shut(); } }",
    },
    "java: an override is reached only through its own overload": {
        "W.java": """class W { void put(int n) {} void put(String s) {} }
        class X extends W {
            void put(int n) {} // TARGET
            static void number(W w) { w.put(1); } // possible
            static void text(W w) { w.put("a"); }
        }"""
    },
    "java: elements of a class that extends a library list": {
        "N.java": """class Item {
            void show() {} // TARGET
        }
        class Nodes<T> extends java.util.ArrayList<T> {}
        class Items extends Nodes<Item> {}
        class Use { void go(Items items) { items.get(0).show(); } } // certain"""
    },
    "java: a lambda implements the abstract method": {
        "F.java": """class Item {
            void show() {} // TARGET
        }
        interface Visitor { void visit(Item item); default void end() {} }
        class Use { void walk(Visitor v) {}
            void go() { walk(item -> item.show()); } } // certain"""
    },
    "csharp: an array selects params": {
        "P.cs": """class P {
            void Put(string a) {}
            void Put(params string[] a) {} // TARGET
            void All(string[] x) { Put(x); } // certain
            void One(string x) { Put(x); }
        }"""
    },
    "csharp: a lone extension with other parameters is not the one that is called": {
        "U.cs": """interface IPen {}
        static class Tools {
            public static IPen Tint(this IPen p, int r, int g, int b = 0) => p; // TARGET
        }
        class Draw {
            void Two(IPen p) { p.Tint(1, 2); } // certain
            void Plain(IPen p) { Tools.Tint(p, 1, 2, 3); } // certain
            void One(IPen p) { p.Tint(1); }
        }"""
    },
    "kotlin: an override has the defaults of its base": {
        "D.kt": """interface Pen { fun tint(a: Int = 1) }
        class Quill : Pen {
            override fun tint(a: Int) {} // TARGET
        }
        fun go(q: Quill) { q.tint() } // certain"""
    },
    "cpp: a size is a number": {
        "o.cpp": """void show(std::vector<int>& v) {}
        void show(int n) {} // TARGET
        void go(std::vector<int>& v) { show(v.size()); } // certain"""
    },
    "go: only a generic library call can return a type of the tree": {
        "a/a.go": """package a
        import ("os"; "sync/atomic"; "example.org/lo")
        type Box struct{}
        func (b *Box) Shut(a, c int) {} // TARGET
        func pair() (int, int) { return 1, 2 }
        func plain() { f, _ := os.Open("a"); f.Shut(1, 2) }
        func method(l lo.Log, b *Box) { l.With(b).Shut(1, 2) }
        func held(p atomic.Pointer[Box]) { p.Load().Shut(1, 2) } // possible
        func passed(b *Box) { lo.Must(b).Shut(1, 2) } // possible
        func named() { lo.Empty[*Box]().Shut(1, 2) } // possible
        func spread(b *Box) { lo.Must(b).Shut(pair()) } // possible
        func count(b *Box) { lo.Must(b).Shut(1) }"""
    },
    "go: a method call cannot reach a function": {
        "a/a.go": """package a
        func Shut() {} // TARGET
        func go1(x interface{ Shut() }) { x.Shut() }"""
    },
    "go: an unexported method stays in its package, and an interface needs the same signature": {
        "a/a.go": """package a
        type Box struct{}
        func (b Box) shut() {} // TARGET
        type Same interface{ shut() }
        type Other interface{ shut(n int) }
        func same(s Same) { s.shut() } // possible
        func other(o Other) { o.shut(1) }""",
        "b/b.go": "package b\nfunc far(x interface{ shut() }) { x.shut() }",
    },
    "typescript: a method call cannot reach a function that nothing stores": {
        "a.ts": """export function findIndex(xs: number[]) { return 0 } // TARGET
        export function use(rows: any) { return rows.findIndex(1) }""",
        "b.ts": "import * as a from './a'\na.findIndex([]) // certain",
    },
    "typescript: a method call can reach a function in an object": {
        "a.ts": """export function find(xs: number[]) { return 0 } // TARGET
        export const tools = { find } // possible
        register(tools)
        export function use(t: any) { return t.find([]) } // possible"""
    },
    "typescript: a method call can reach a function of a module that is passed on": {
        "a.ts": "export function find(xs: number[]) { return 0 } // TARGET",
        "index.ts": "export * from './a'",
        "b.ts": """import * as all from './index'
        register(all)
        export function use(t: any) { return t.find([]) } // possible""",
    },
    "typescript: arrays, library objects and other classes are not the class": {
        "a.ts": """import { open } from "lib"
        export class Heap {
            push(n: number, again?: boolean) {} // TARGET
        }
        export function use<T>(rows: string[], items: T[], box: HTMLElement, thing: any) {
            new Heap().push(1) // certain
            thing.push(1) // possible
            thing.push()
            thing.push(1, true, 3)
            rows.reduce((acc, r) => { acc.push(r); return acc }, [] as string[])
            rows.filter((r, i, all) => all.push(r))
            items.push(thing)
            box.dataset.list.push(1)
            open("a").push(1)
            "a b".split(" ").push("c")
        }"""
    },
    "typescript: an unlikely call is reported if there is no other": {
        "a.ts": """import { open } from "lib"
        export class Heap {
            push(n: number) {} // TARGET
        }
        open("heap").push(1) // possible"""
    },
    "typescript: a call on one implementation cannot reach another": {
        "a.ts": """interface P { apply(): void }
        class A implements P { apply() {} }
        class B implements P {
            apply() {} // TARGET
        }
        export function all(a: A, b: B, p: P, c: any) {
            a.apply()
            b.apply() // certain
            p.apply() // possible
            c.apply() // possible
        }"""
    },
    "typescript: types pass through aliases, overloads and React's hooks": {
        "a.ts": """import { createContext, useContext, useMemo, useRef, useState } from "react"
        export class Pen {
            write() {} // TARGET
        }
        type Maybe<T> = T | null
        type Mutable<T> = { -readonly [K in keyof T]: T[K] }
        function make(a: string): Pen
        function make(a: any): any { return a }
        const Current = createContext<Pen>(null!)
        export function use(a: Maybe<Pen>, b: Mutable<Pen>) {
            a?.write() // certain
            b.write() // certain
            make("a").write() // certain
            useContext(Current).write() // certain
            useRef<Pen>(null).current.write() // certain
            useMemo(() => new Pen(), []).write() // certain
            const [pen] = useState<Pen>()
            pen.write() // certain
        }"""
    },
    "typescript: an object that is only read cannot be an unknown receiver": {
        "a.ts": """function find() {} // TARGET
        export default { find }""",
        "b.ts": """import store from './a'
        export function use(t: any) {
            const { find } = store
            find() // certain
            t.find()
        }
        export const Form = ({ find }: any) => find()""",
    },
    "javascript: a method call can reach a function of a plug-in": {
        "plugins/a.js": "export function activate() {} // TARGET",
        "load.js": """export async function load(name) {
            const plugin = await import(`./plugins/${name}.js`)
            plugin.activate() // possible
        }""",
    },
    "typescript: a static method needs its class": {
        "a.ts": """export class Cache {
            static get = (key: string) => 1 // TARGET
        }
        export function use(t: any) {
            Cache.get("a") // certain
            t.get("a")
            t.constructor.get("a") // possible
        }"""
    },
    "typescript: callbacks get their types from call signatures": {
        "a.ts": """import { serve } from "lib"
        export class Context {
            header(name: string) {} // TARGET
        }
        type Handler = (c: Context) => void
        interface Route { (path: string, ...handlers: Handler[]): void }
        export function use(app: { get: Route; on: (handler: Handler) => void }) {
            app.get("/", (c) => c.header("a")) // certain
            app.on((c) => c.header("a")) // certain
            serve({ start(c) { c.header("a") } })
        }"""
    },
    "typescript: a class fits an interface only with its required members": {
        "a.ts": """export class Lamp {
            on = true
            reset() {} // TARGET
        }
        interface Light { on: boolean; colour?: string; reset(): void; dim?(): void }
        interface Clock { hour: number; reset(): void }
        export function use(light: Light, clock: Clock) {
            light.reset() // possible
            clock.reset()
        }"""
    },
    "typescript: global declarations need no import": {
        "a.ts": """export class App {
            refresh() {} // TARGET
        }
        declare global { interface Window { app: App } interface Host { app: App } }""",
        "b.ts": """export function use(host: Host) {
            window.app.refresh() // certain
            host.app.refresh() // certain
            window.refresh()
        }""",
    },
    "typescript: a global type is not the module's class of the same name": {
        "a.ts": """export class Pen {
            write() {} // TARGET
        }
        declare global { interface Pen { write(): void } }""",
        "b.ts": "export const use = (pen: Pen) => pen.write() // possible",
    },
    "typescript: instanceof can narrow a property": {
        "a.ts": """export class Failure extends Error {
            explain() {} // TARGET
        }
        new Failure().explain() // certain
        export function use(c: { error: Error | any }) {
            if (c.error instanceof Failure) c.error.explain() // certain
        }"""
    },
    "typescript: an object's function may omit parameters of the type that it implements": {
        "rule.ts": """type Rule = { fix(error: number, options: object): void }
        declare function define(rule: Rule): Rule
        export default define({
            fix: (error) => {}, // TARGET
        })""",
        "use.ts": """import rule from "./rule"
        rule.fix(1, {}) // possible
        rule.fix(2, {}) // possible
        rule.fix(3, {}) // possible
        rule.fix(4, {}) // possible""",
    },
    "typescript: a declared module is found by its name": {
        "pen.d.ts": """declare module "@/pen" {
            export interface Pen {
                write(): void // TARGET
            }
        }""",
        "b.ts": """import type { Pen } from "@/pen"
        export const use = (pen: Pen) => pen.write() // certain""",
    },
    "typescript: a component that Object.assign attaches": {
        "ui.tsx": """const Head = () => <b/> // TARGET
        const Base = () => <i/>
        export const Box = Object.assign(Base, { Head }) // possible
        export const Page = () => <Box.Head/> // certain"""
    },
    "typescript: a component that Object.assign extends": {
        "ui.tsx": """const Head = () => <b/>
        const Base = () => <i/> // TARGET
        export const Box = Object.assign(Base, { Head }) // possible
        export const Page = () => <Box/> // certain
        export const Part = () => <Box.Head/>"""
    },
}


@pytest.mark.parametrize("case", CASES)
def test_calls_have_the_marked_certainty(case: str) -> None:
    marks = {
        (path, number): mark[1]
        for path, text in CASES[case].items()
        for number, line in enumerate(text.split("\n"), 1)
        if (mark := re.search(r"// (\w+)$", line))
    }
    path, line = next(place for place, mark in marks.items() if mark == "TARGET")
    del marks[path, line]
    tree = build_tree({path: text.encode() for path, text in CASES[case].items()})
    unit = UnitId(path, [one.name_line for one in tree.parsed[path].units].index(line, 1))
    resolver = Resolver(tree)

    references = [edge for edge in resolver.references(unit).edges if edge.kind == "call"]
    edges = [*references, *resolver.callers(unit).edges]

    assert marks == {(edge.source.path, edge.line): edge.certainty for edge in edges}
