// Package mutation measures the simulator with mechanical bugs. Sample draws
// mutants from the source, Build puts them all into one program, each behind a
// switch, and Program.Test looks for a run that fails with each.
//
// Other mutation tools for Go compile once for each mutant, and run "go test".
// Here one build costs as much as a hundred seeds.
package mutation

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
)

// Mutant is one small change of the source, and the result of testing it.
type Mutant struct {
	File   string // from the root of the module, with slashes
	Line   int
	Change string
	ID     int // of its switch; set by Build

	Reached  int    // runs in which it makes a difference
	Tries    int    // runs that it has survived
	KilledBy string // the arguments of the run that failed, and how it failed

	edits   []edit
	untried []*run // that reach it, the most promising first
}

// edit replaces length bytes at offset. "#" in text stands for the mutant's ID.
type edit struct {
	offset, length int
	text           string
	order          int // among the edits at one offset
}

// The broker's checks of itself and its marks are not mutated, because they are
// part of the test. A check that takes a slice validates input, so it is
// mutated.
var (
	checkingCall = regexp.MustCompile(`(^|\.)(assert|panic|Reach)$`)
	checkingFunc = regexp.MustCompile(`^[cC]heck([A-Z]\w*)? func\(([^\[]|map\[)*\) (error|string)$|^assert |invariant\.Report`)
)

// comparisons has the switch for each operator, and the operator it becomes.
var comparisons = map[token.Token]struct{ call, becomes string }{
	token.LSS: {"_mutant.Less", "<="}, token.GEQ: {"!_mutant.Less", ">"},
	token.GTR: {"_mutant.Greater", ">="}, token.LEQ: {"!_mutant.Greater", "<"},
}

// finder collects the mutants of one file.
type finder struct {
	file    *token.File
	source  []byte
	mutants []*Mutant
}

func find(name string, source []byte) ([]*Mutant, error) {
	set := token.NewFileSet()
	tree, err := parser.ParseFile(set, name, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	f := finder{file: set.File(tree.Pos()), source: source}
	ast.Inspect(tree, f.visit)
	return f.mutants, nil
}

func (f *finder) visit(node ast.Node) bool {
	if onlyChecks(node) {
		return false
	}
	switch n := node.(type) {
	case *ast.GenDecl:
		return n.Tok == token.VAR // a constant cannot call a switch
	case *ast.BlockStmt:
		f.drop(n.List)
	case *ast.CaseClause:
		f.drop(n.Body)
	case *ast.IfStmt:
		f.force(n.Cond)
	case *ast.SwitchStmt:
		for _, clause := range n.Body.List {
			if n.Tag == nil {
				f.force(clause.(*ast.CaseClause).List...)
			}
		}
	case *ast.BinaryExpr:
		if c, ok := comparisons[n.Op]; ok {
			m := f.wrap(n, c.becomes+" in", c.call+"(#, ", ")")
			m.edits = append(m.edits, edit{offset: f.file.Offset(n.OpPos), length: len(n.Op.String()), text: ","})
		}
	}
	return true
}

func onlyChecks(node ast.Node) bool {
	switch n := node.(type) {
	case *ast.FuncDecl:
		return checkingFunc.MatchString(n.Name.Name + " " + types.ExprString(n.Type))
	case *ast.ExprStmt:
		call, ok := n.X.(*ast.CallExpr)
		return ok && checkingCall.MatchString(types.ExprString(call.Fun))
	case *ast.IfStmt:
		return n.Else == nil && !slices.ContainsFunc(n.Body.List, func(s ast.Stmt) bool { return !onlyChecks(s) })
	}
	return false
}

func (f *finder) drop(statements []ast.Stmt) {
	for _, statement := range statements {
		canDrop := false
		switch s := statement.(type) {
		case *ast.AssignStmt:
			canDrop = s.Tok != token.DEFINE
		case *ast.ExprStmt, *ast.IncDecStmt, *ast.DeferStmt:
			canDrop = !onlyChecks(s)
		}
		if canDrop {
			f.wrap(statement, "drop", "if _mutant.Choose(#, true, false) { ", " }")
		}
	}
}

func (f *finder) force(conditions ...ast.Expr) {
	for _, c := range conditions {
		f.wrap(c, "always", "_mutant.Choose(#, bool(", "), true)")
		f.wrap(c, "never", "_mutant.Choose(#, bool(", "), false)")
	}
}

// wrap adds a mutant that puts text around a node. Outer nodes are found first,
// so their text must open first and close last.
func (f *finder) wrap(n ast.Node, verb, before, after string) *Mutant {
	start, end := f.file.Offset(n.Pos()), f.file.Offset(n.End())
	text := strings.Join(strings.Fields(string(f.source[start:end])), " ")
	m := &Mutant{File: f.file.Name(), Line: f.file.Line(n.Pos()), Change: fmt.Sprintf("%s `%.100s`", verb, text)}
	f.mutants = append(f.mutants, m)
	m.edits = []edit{{offset: start, text: before, order: len(f.mutants)}, {offset: end, text: after, order: -len(f.mutants)}}
	return m
}
