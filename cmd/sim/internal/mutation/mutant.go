// Package mutation measures tests and the simulator with mechanical bugs.
// Sample draws mutants from the source, and Build puts them all into one
// program, each behind a switch. A Judge is a set of runs, such as tests or
// seeds, and Trial.Run looks among them for one that fails with each mutant.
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
	"math"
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
	Judge    *Judge // that has this run

	edits   []edit
	untried []*run // that reach it, the most promising first
}

// record notes how the run r of judge j has ended with this mutant on.
func (m *Mutant) record(j *Judge, r *run, failure string) {
	if failure == "" {
		m.Tries++
		return
	}
	m.Judge, m.KilledBy = j, r.name+": "+failure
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

// neutralizers has the text after an operand that lets the other operand decide
// alone. "== true" makes the switch untyped, so it fits named boolean types.
var neutralizers = map[token.Token]string{
	token.LAND: " || _mutant.Choose(#, false, true) == true)",
	token.LOR:  " && _mutant.Choose(#, true, false) == true)",
}

// extremes has the switch for each builtin whose arguments are dropped.
var extremes = map[string]string{"min": "_mutant.Min", "max": "_mutant.Max"}

// finder collects the mutants of one file.
type finder struct {
	file    *token.File
	source  []byte
	mutants []*Mutant
	// variables has the names of the parameters and variables seen so far.
	variables map[string]bool
}

func find(name string, source []byte) ([]*Mutant, error) {
	set := token.NewFileSet()
	tree, err := parser.ParseFile(set, name, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	f := finder{file: set.File(tree.Pos()), source: source, variables: map[string]bool{}}
	ast.Inspect(tree, f.visit)
	return f.mutants, nil
}

func (f *finder) visit(node ast.Node) bool {
	if onlyChecks(node) {
		return false
	}
	f.noteVariables(node)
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
	case *ast.CallExpr:
		f.dropArguments(n)
	case *ast.BinaryExpr:
		f.dropOperands(n)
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

// dropOperands adds a mutant for each operand of && and ||.
func (f *finder) dropOperands(n *ast.BinaryExpr) {
	after, ok := neutralizers[n.Op]
	if !ok {
		return
	}
	for _, operand := range []ast.Expr{n.X, n.Y} {
		// A chain such as a && b && c has three operands, and a && b is none.
		if inner, ok := operand.(*ast.BinaryExpr); !ok || inner.Op != n.Op {
			f.wrap(operand, "drop from "+n.Op.String(), "(", after)
		}
	}
}

// dropArguments adds a mutant for each argument of min and max.
func (f *finder) dropArguments(call *ast.CallExpr) {
	name := types.ExprString(call.Fun)
	// A call with only constants may be untyped, which a switch cannot be.
	if extremes[name] == "" || len(call.Args) < 2 || !slices.ContainsFunc(call.Args, f.hasVariable) {
		return
	}
	start, open := f.file.Offset(call.Pos()), f.file.Offset(call.Lparen)
	for i, argument := range call.Args {
		// The mutants of one call share the first edit and the last.
		f.add(argument, "drop from "+name).edits = []edit{
			{offset: start, length: open - start, text: extremes[name] + "([]_mutant.Argument{", order: math.MaxInt},
			{offset: open, text: fmt.Sprintf("{#, %d},", i), order: i},
			{offset: open, length: 1, text: "}, ", order: math.MaxInt},
		}
	}
}

func (f *finder) noteVariables(node ast.Node) {
	var names []*ast.Ident
	var targets []ast.Expr
	switch n := node.(type) {
	case *ast.Field:
		names = n.Names
	case *ast.ValueSpec: // visit skips those of constants
		names = n.Names
	case *ast.AssignStmt:
		targets = n.Lhs
	case *ast.RangeStmt:
		targets = []ast.Expr{n.Key, n.Value}
	}
	for _, target := range targets {
		if name, ok := target.(*ast.Ident); ok {
			f.variables[name.Name] = true
		}
	}
	for _, name := range names {
		f.variables[name.Name] = true
	}
}

func (f *finder) hasVariable(e ast.Expr) bool {
	for node := range ast.Preorder(e) {
		if name, ok := node.(*ast.Ident); ok && f.variables[name.Name] {
			return true
		}
	}
	return false
}

// wrap adds a mutant that puts text around a node. Outer nodes are found first,
// so their text must open first and close last.
func (f *finder) wrap(n ast.Node, verb, before, after string) *Mutant {
	m := f.add(n, verb)
	m.edits = []edit{
		{offset: f.file.Offset(n.Pos()), text: before, order: len(f.mutants)},
		{offset: f.file.Offset(n.End()), text: after, order: -len(f.mutants)},
	}
	return m
}

// add adds a mutant of a node that has no edits yet.
func (f *finder) add(n ast.Node, verb string) *Mutant {
	words := strings.Fields(string(f.source[f.file.Offset(n.Pos()):f.file.Offset(n.End())]))
	m := &Mutant{File: f.file.Name(), Line: f.file.Line(n.Pos()), Change: fmt.Sprintf("%s `%.100s`", verb, strings.Join(words, " "))}
	f.mutants = append(f.mutants, m)
	return m
}
