package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"

	"golang.org/x/tools/go/ast/inspector"
	"golang.org/x/tools/go/cfg"
)

var loggers = regexp.MustCompile(`^(fmt|log)\.Print|(?i:log).*\.(Print|Debug|Info|Warn|Error|Log)\w*$`)

// search follows the control flow from a step to a read of what it has changed.
type search struct {
	*source
	change
	entered map[ast.Node]bool // the closures that have been searched
}

// isUsedAfter reports whether c changes a variable of the handler that makes
// call, and the handler may read that variable before it assigns it again.
func (s *source) isUsedAfter(call inspector.Cursor, c change) bool {
	functions := slices.Collect(call.Enclosing((*ast.FuncLit)(nil), (*ast.FuncDecl)(nil)))
	owner := slices.IndexFunc(functions, func(f inspector.Cursor) bool { return holds(f.Node(), c.variable.Pos()) })
	if owner < 0 || slices.ContainsFunc(functions[:owner], func(f inspector.Cursor) bool { return s.isHandler(f, functions[owner]) }) {
		return false
	}
	q, from := &search{s, c, map[ast.Node]bool{}}, call
	for _, function := range functions[:owner+1] {
		if isRead, survives := q.follow(function, from.Node()); isRead || !survives {
			return isRead
		}
		from = function
	}
	return false
}

// follow searches function after the node from, or from its start if that is
// nil. survives says that the changed value may still be there at its end.
func (q *search) follow(function inspector.Cursor, from ast.Node) (isRead, survives bool) {
	_, body := partsOf(function)
	blocks := cfg.New(body, func(call *ast.CallExpr) bool { return q.callee(call) != "panic" }).Blocks
	seen := map[*cfg.Block]bool{}
	var visit func(block *cfg.Block, first int, after token.Pos)
	visit = func(block *cfg.Block, first int, after token.Pos) {
		for _, node := range block.Nodes[first:] {
			at, ok := function.FindNode(node)
			if !ok { // the return at the closing brace
				continue
			}
			isRead = isRead || q.reads(at, after)
			if isRead || q.replaces(at, function) {
				return
			}
			after = token.NoPos
		}
		survives = survives || len(block.Succs) == 0
		for _, next := range block.Succs {
			// Each round of a range sets the variables that it declares.
			isSet := next.Kind == cfg.KindRangeBody && holds(next.Stmt, q.variable.Pos())
			if !seen[next] && !isSet {
				seen[next] = true
				visit(next, 0, token.NoPos)
			}
		}
	}
	if from == nil {
		visit(blocks[0], 0, token.NoPos)
		return isRead, survives
	}
	for _, block := range blocks {
		if i := slices.IndexFunc(block.Nodes, func(n ast.Node) bool { return holds(n, from.Pos()) }); i >= 0 {
			visit(block, i, from.End())
		}
	}
	if survives {
		isRead = isRead || q.isResultOf(function)
		for deferred := range function.Preorder((*ast.DeferStmt)(nil)) {
			for closure := range deferred.Preorder((*ast.FuncLit)(nil)) {
				isRead = isRead || !holds(closure.Node(), from.Pos()) && q.enter(closure)
			}
		}
	}
	return isRead, survives
}

// enter reports whether closure may read the changed value.
func (q *search) enter(closure inspector.Cursor) bool {
	if q.entered[closure.Node()] {
		return false
	}
	q.entered[closure.Node()] = true
	isRead, _ := q.follow(closure, nil)
	return isRead
}

// reads reports whether the part of node that lies after a position reads the
// changed value.
func (q *search) reads(node inspector.Cursor, after token.Pos) (isRead bool) {
	node.Inspect([]ast.Node{(*ast.Ident)(nil), (*ast.FuncLit)(nil)}, func(at inspector.Cursor) bool {
		name, isName := at.Node().(*ast.Ident)
		switch {
		case isRead || at.Node().Pos() < after:
		case !isName:
			isRead = q.enter(at)
		case q.Uses[name] == q.variable:
			isRead = q.isRead(at)
		default:
			isRead = slices.ContainsFunc(q.closures(name), q.enter)
		}
		return false
	})
	return isRead
}

// isRead reports whether a mention of the variable depends on the change.
// Additions and logs do not.
func (q *search) isRead(name inspector.Cursor) bool {
	whole, _ := q.pathFrom(name)
	if field := q.fieldOf(name); q.isWritten(whole) || field != "" && q.field != "" && field != q.field {
		return false
	}
	for at := range name.Enclosing() {
		if statement, ok := at.Node().(ast.Stmt); ok {
			assignment, ok := statement.(*ast.AssignStmt)
			isAppend := ok && q.callee(assignment.Rhs[0]) == "append" && types.ExprString(assignment.Lhs[0]) == types.ExprString(whole.Node().(ast.Expr))
			return !(isAppend && whole.ParentEdgeIndex() == 0) && !q.isLog(statement)
		}
	}
	return true
}

func (q *search) isLog(statement ast.Stmt) bool {
	switch s := statement.(type) {
	case *ast.ExprStmt:
		return loggers.MatchString(q.callee(s.X))
	case *ast.BlockStmt:
		return !slices.ContainsFunc(s.List, func(each ast.Stmt) bool { return !q.isLog(each) })
	case *ast.IfStmt:
		return q.isLog(s.Body) && (s.Else == nil || q.isLog(s.Else))
	case *ast.RangeStmt:
		return q.isLog(s.Body)
	}
	return false
}

// replaces reports whether node, which is in function, gives the variable or
// the changed field a value that does not depend on the change.
func (q *search) replaces(node, function inspector.Cursor) bool {
	var targets []ast.Expr
	switch n := node.Node().(type) {
	case *ast.ReturnStmt:
		return len(n.Results) > 0 && q.isResultOf(function)
	case *ast.ValueSpec:
		return holds(n, q.variable.Pos())
	case *ast.AssignStmt:
		// An append keeps the old value. The arguments of any other call that
		// has it are reads.
		if call, ok := n.Rhs[0].(*ast.CallExpr); ok && q.callee(call) == "append" && types.ExprString(call.Args[0]) == types.ExprString(n.Lhs[0]) {
			return false
		}
		if n.Tok == token.ASSIGN || n.Tok == token.DEFINE {
			targets = n.Lhs
		}
	}
	return slices.ContainsFunc(targets, func(target ast.Expr) bool {
		if selector, ok := target.(*ast.SelectorExpr); ok && selector.Sel.Name == q.field {
			target = selector.X
		}
		name, ok := target.(*ast.Ident)
		return ok && q.ObjectOf(name) == q.variable
	})
}

func (q *search) isResultOf(function inspector.Cursor) bool {
	signature, _ := partsOf(function)
	return signature.Results != nil && holds(signature.Results, q.variable.Pos())
}
