package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/passes/inspect"
	"golang.org/x/tools/go/ast/edge"
	"golang.org/x/tools/go/ast/inspector"
	"golang.org/x/tools/go/types/typeutil"
)

const library = "github.com/mortarmq/mortarmq/client"

var analyzer = &analysis.Analyzer{
	Name:     "mortarmqvet",
	Doc:      "report steps that change a variable which their handler uses afterwards",
	Requires: []*analysis.Analyzer{inspect.Analyzer},
	Run:      run,
}

var (
	steps   = []string{library + "/task.Step", library + "/task.StepWith"}
	fillers = regexp.MustCompile(`\.(Scan|Decode|Unmarshal)$`) // they assign what an argument points to
	adders  = []string{"maps.Copy", "maps.Insert"}             // they add to their first argument
)

// source is the syntax of one package.
type source struct {
	*types.Info
	root   inspector.Cursor
	values map[types.Object][]ast.Expr // what is assigned to each variable
}

// change is a place where a step writes to a variable.
type change struct {
	at       inspector.Cursor
	variable *types.Var
	field    string // "" unless only this field is written
}

func run(pass *analysis.Pass) (any, error) {
	s := &source{pass.TypesInfo, pass.ResultOf[inspect.Analyzer].(*inspector.Inspector).Root(), map[types.Object][]ast.Expr{}}
	for name := range s.root.Preorder((*ast.Ident)(nil)) {
		if value := assignedTo(name); value != nil {
			variable := s.ObjectOf(name.Node().(*ast.Ident))
			s.values[variable] = append(s.values[variable], ast.Unparen(value))
		}
	}
	steps := slices.Concat(steps, s.wrappers())
	isReported := map[ast.Node]bool{}
	for call := range s.root.Preorder((*ast.CallExpr)(nil)) {
		if !slices.Contains(steps, s.callee(call.Node())) {
			continue
		}
		function, _ := call.LastChild()
		for _, c := range s.changesIn(function, map[ast.Node]bool{}) {
			if !isReported[c.at.Node()] && s.isUsedAfter(call, c) {
				isReported[c.at.Node()] = true
				pass.ReportRangef(c.at.Node(), "a replay skips this change of %s, which the handler uses after the step: return the value from the step", c.variable.Name())
			}
		}
	}
	return nil, nil
}

// wrappers returns the package's functions that run their last parameter as a
// step.
func (s *source) wrappers() (names []string) {
	for call := range s.root.Preorder((*ast.CallExpr)(nil)) {
		last, _ := call.LastChild()
		argument, isName := last.Node().(*ast.Ident)
		if !isName || !slices.Contains(steps, s.callee(call.Node())) {
			continue
		}
		for declared := range call.Enclosing((*ast.FuncDecl)(nil)) {
			f := s.Defs[declared.Node().(*ast.FuncDecl).Name].(*types.Func)
			if p := f.Signature().Params(); p.Len() > 0 && p.At(p.Len()-1) == s.Uses[argument] {
				names = append(names, f.FullName())
			}
		}
	}
	return names
}

// assignedTo returns the expression that is assigned to target, or nil.
func assignedTo(target inspector.Cursor) ast.Expr {
	switch kind, i := target.ParentEdge(); kind {
	case edge.AssignStmt_Lhs:
		if parent := target.Parent().Node().(*ast.AssignStmt); len(parent.Lhs) == len(parent.Rhs) {
			return parent.Rhs[i]
		}
	case edge.ValueSpec_Names:
		if parent := target.Parent().Node().(*ast.ValueSpec); len(parent.Names) == len(parent.Values) {
			return parent.Values[i]
		}
	}
	return nil
}

// callee returns the full name of the function that node calls, or "".
func (s *source) callee(node ast.Node) string {
	if call, ok := node.(*ast.CallExpr); ok {
		switch f := typeutil.Callee(s.Info, call).(type) {
		case *types.Func:
			return f.FullName()
		case *types.Builtin:
			return f.Name()
		}
	}
	return ""
}

// closures returns the function literals that are assigned to the variable
// name.
func (s *source) closures(name *ast.Ident) (found []inspector.Cursor) {
	for _, value := range s.values[s.Uses[name]] {
		if literal, ok := value.(*ast.FuncLit); ok {
			closure, _ := s.root.FindNode(literal)
			found = append(found, closure)
		}
	}
	return found
}

// changesIn returns the changes of outer variables in function, and in the
// closures that it names.
func (s *source) changesIn(function inspector.Cursor, seen map[ast.Node]bool) (found []change) {
	if seen[function.Node()] {
		return nil
	}
	seen[function.Node()] = true
	for at := range function.Preorder((*ast.Ident)(nil)) {
		name := at.Node().(*ast.Ident)
		variable, ok := s.Uses[name].(*types.Var)
		if !ok || variable.IsField() || holds(function.Node(), variable.Pos()) {
			continue
		}
		for _, closure := range s.closures(name) {
			found = append(found, s.changesIn(closure, seen)...)
		}
		whole, isShared := s.pathFrom(at)
		if s.isFilled(whole) && s.isCreated(variable) || s.isWritten(whole) && (!isShared || s.isCreated(variable)) && !s.opensOnDemand(at, variable) {
			found = append(found, change{at, variable, s.fieldOf(at)})
		}
	}
	return found
}

func holds(node ast.Node, pos token.Pos) bool { return node.Pos() <= pos && pos < node.End() }

// pathFrom returns the expression that selects a part of name, such as
// name.Lines[0]. isShared says that a pointer, a map or a slice leads there.
func (s *source) pathFrom(name inspector.Cursor) (whole inspector.Cursor, isShared bool) {
	parts := []edge.Kind{edge.SelectorExpr_X, edge.IndexExpr_X, edge.StarExpr_X, edge.ParenExpr_X}
	for whole = name; slices.Contains(parts, whole.ParentEdgeKind()); whole = whole.Parent() {
		if t := s.TypeOf(whole.Node().(ast.Expr)); t != nil {
			switch t.Underlying().(type) {
			case *types.Pointer, *types.Map, *types.Slice:
				isShared = true
			}
		}
	}
	return whole, isShared
}

// fieldOf returns the field that is selected from name, or "". It leaves out
// an embedded field and what that promotes, since those have two names.
func (s *source) fieldOf(name inspector.Cursor) string {
	selector, _ := name.Parent().Node().(*ast.SelectorExpr)
	if selection := s.Selections[selector]; selection != nil && len(selection.Index()) == 1 {
		if field, ok := selection.Obj().(*types.Var); ok && !field.Embedded() {
			return field.Name()
		}
	}
	return ""
}

func (s *source) isWritten(target inspector.Cursor) bool {
	switch target.ParentEdgeKind() {
	case edge.AssignStmt_Lhs, edge.IncDecStmt_X, edge.RangeStmt_Key, edge.RangeStmt_Value:
		return true
	case edge.UnaryExpr_X:
		return target.Parent().Node().(*ast.UnaryExpr).Op == token.AND && fillers.MatchString(s.callee(target.Parent().Parent().Node()))
	}
	return false
}

// isFilled reports whether target is a map or a pointer that a call fills.
func (s *source) isFilled(target inspector.Cursor) bool {
	kind, i := target.ParentEdge()
	if kind != edge.CallExpr_Args {
		return false
	}
	callee := s.callee(target.Parent().Node())
	_, isPointer := s.TypeOf(target.Node().(ast.Expr)).(*types.Pointer)
	return isPointer && fillers.MatchString(callee) || i == 0 && slices.Contains(adders, callee)
}

// isCreated reports whether a literal, or a call of make or new, is assigned to
// variable.
func (s *source) isCreated(variable *types.Var) bool {
	return slices.ContainsFunc(s.values[variable], func(value ast.Expr) bool {
		if address, ok := value.(*ast.UnaryExpr); ok {
			value = address.X
		}
		_, isLiteral := value.(*ast.CompositeLit)
		return isLiteral || s.callee(value) == "make" || s.callee(value) == "new"
	})
}

// opensOnDemand reports whether the change at name opens a connection after a
// test of its variable. A replay then opens it again.
func (s *source) opensOnDemand(name inspector.Cursor, variable *types.Var) bool {
	if method, _, _ := types.LookupFieldOrMethod(variable.Type(), true, nil, "Close"); method == nil {
		return false
	}
	for function := range name.Enclosing((*ast.FuncLit)(nil)) {
		for test := range function.Preorder((*ast.BinaryExpr)(nil)) {
			if left, ok := test.Node().(*ast.BinaryExpr).X.(*ast.Ident); ok && s.Uses[left] == variable && left.Pos() < name.Node().Pos() {
				return true
			}
		}
		break
	}
	return false
}

// isHandler reports whether closure, which is written in the function outer, is
// a handler. The variables of outer then outlive its runs.
func (s *source) isHandler(closure, outer inspector.Cursor) bool {
	isHandedOver := closure.ParentEdgeKind() == edge.ReturnStmt_Results || strings.Contains(s.callee(closure.Parent().Node()), library)
	return s.takesContext(closure) && (isHandedOver || !s.takesContext(outer))
}

func (s *source) takesContext(function inspector.Cursor) bool {
	signature, _ := partsOf(function)
	return slices.ContainsFunc(signature.Params.List, func(p *ast.Field) bool {
		return types.TypeString(types.Unalias(s.TypeOf(p.Type)), nil) == "context.Context"
	})
}

func partsOf(function inspector.Cursor) (*ast.FuncType, *ast.BlockStmt) {
	if declared, ok := function.Node().(*ast.FuncDecl); ok {
		return declared.Type, declared.Body
	}
	literal := function.Node().(*ast.FuncLit)
	return literal.Type, literal.Body
}
