package compat

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/txtar"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

const module = "github.com/mortarmq/mortarmq"

func inModule(path string) bool { return strings.HasPrefix(path, module+"/") }

// importable reports whether a program outside this module can import a path.
func importable(path string) bool {
	return inModule(path) && !strings.HasPrefix(path, module+"/cmd/") && !strings.Contains(path+"/", "/internal/")
}

// load returns the packages of the tree in dir, and further ones, as Linux has
// them.
func load(t *testing.T, dir string, further ...string) []*types.Package {
	t.Helper()
	config := packages.Config{Mode: packages.NeedName | packages.NeedTypes, Dir: dir, Env: append(os.Environ(), "GOOS=linux")}
	pkgs, err := packages.Load(&config, append(further, "./...")...)
	if err != nil {
		t.Fatal(err)
	}
	var all []*types.Package
	for _, p := range pkgs {
		if len(p.Errors) > 0 {
			t.Fatal(p.Errors)
		}
		all = append(all, p.Types)
	}
	return all
}

// recordAPI returns the record of the tree in dir.
func recordAPI(t *testing.T, dir string) []byte {
	return txtar.Format(declare(slices.DeleteFunc(load(t, dir), func(p *types.Package) bool { return !importable(p.Path()) })))
}

// recordedAPI is the packages of a record. It implements types.Importer.
type recordedAPI struct {
	fset    *token.FileSet
	sources map[string]*ast.File
	checked map[string]*types.Package // and those of other modules
}

func parseAPI(t *testing.T, record *txtar.Archive) *recordedAPI {
	t.Helper()
	r := &recordedAPI{fset: token.NewFileSet(), sources: map[string]*ast.File{}, checked: map[string]*types.Package{}}
	for _, f := range record.Files {
		var err error
		if r.sources[f.Name], err = parser.ParseFile(r.fset, f.Name, f.Data, 0); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

// foreign returns the paths that the record imports from other modules.
func (r *recordedAPI) foreign() (paths []string) {
	for _, f := range r.sources {
		for _, im := range f.Imports {
			if path := strings.Trim(im.Path.Value, `"`); !inModule(path) {
				paths = append(paths, path)
			}
		}
	}
	return paths
}

func (r *recordedAPI) Import(path string) (p *types.Package, err error) {
	if r.checked[path] == nil {
		config := types.Config{Importer: r, IgnoreFuncBodies: true}
		r.checked[path], err = config.Check(path, r.fset, []*ast.File{r.sources[path]}, nil)
	}
	return r.checked[path], err
}

// mayChange matches apidiff's message about the value of a constant that names
// a newest version or a limit, such as the end of a list.
var mayChange = regexp.MustCompile(`^(Newest\w*|Max[A-Z]\w*|\w*(Max|Min)|SettingEnd|LaneCount): value changed`)

// tolerated reports whether a change breaks no promise.
func tolerated(c apidiff.Change) bool {
	// SettingBackoffMax is the number of a setting, and no limit.
	return c.Compatible || mayChange.MatchString(c.Message) && !strings.HasPrefix(c.Message, "SettingBackoffMax")
}

// followAliases moves a recorded type to another package, if that has happened
// to it since and an alias has kept its name. Programs notice no such move, but
// apidiff would report it, and would no longer compare the type's fields.
func (r *recordedAPI) followAliases(t *testing.T, path string, now *types.Package) {
	parse := func(format string, args ...any) *ast.File {
		f, err := parser.ParseFile(r.fset, path, fmt.Sprintf(format, args...), 0)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	f := r.sources[path]
	isImport := func(d ast.Decl) bool { g, ok := d.(*ast.GenDecl); return ok && g.Tok == token.IMPORT }
	imports := slices.DeleteFunc(slices.Clone(f.Decls), func(d ast.Decl) bool { return !isImport(d) })
	var kept []ast.Decl
	for _, d := range f.Decls {
		name, isType := typeDeclaredBy(d)
		to := movedTo(now, name)
		if to == nil {
			kept = append(kept, d)
			continue
		}
		if r.sources[to.Path()] == nil {
			r.sources[to.Path()] = &ast.File{Package: f.Package, Name: ast.NewIdent(to.Name()), Decls: slices.Clone(imports)}
		}
		r.sources[to.Path()].Decls = append(r.sources[to.Path()].Decls, d)
		if isType {
			alias := parse("package p; import homeOf%s %q; type %[1]s = homeOf%[1]s.%[1]s", name, to.Path())
			kept = append(kept, alias.Decls...)
		}
	}
	f.Decls = kept
}

// typeDeclaredBy returns the type that d defines, or else whose method it is.
func typeDeclaredBy(d ast.Decl) (name string, isType bool) {
	switch d := d.(type) {
	case *ast.GenDecl:
		if spec, ok := d.Specs[0].(*ast.TypeSpec); ok && !spec.Assign.IsValid() {
			return spec.Name.Name, true
		}
	case *ast.FuncDecl:
		if d.Recv != nil {
			return strings.TrimPrefix(types.ExprString(d.Recv.List[0].Type), "*"), false
		}
	}
	return "", false
}

// movedTo returns the package whose type of the same name an alias of p stands
// for, or nil. p may be nil.
func movedTo(p *types.Package, name string) *types.Package {
	if p == nil || p.Scope().Lookup(name) == nil {
		return nil
	}
	named, ok := types.Unalias(p.Scope().Lookup(name).Type()).(*types.Named)
	if !ok || named.Obj().Name() != name || named.Obj().Pkg() == p {
		return nil
	}
	return named.Obj().Pkg()
}

// breaks returns what the packages of now break of those that were recorded.
func (r *recordedAPI) breaks(t *testing.T, now []*types.Package) (found []string) {
	t.Helper()
	current := map[string]*types.Package{}
	for _, p := range now {
		current[p.Path()] = p
		if !inModule(p.Path()) {
			r.checked[p.Path()] = p
		}
	}
	for _, path := range slices.Collect(maps.Keys(r.sources)) {
		r.followAliases(t, path, current[path])
	}
	for path := range r.sources {
		old, err := r.Import(path)
		if err != nil {
			t.Fatalf("the record: %v", err)
		}
		name := strings.TrimPrefix(path, module+"/")
		if current[path] == nil {
			found = append(found, name+": the package is gone")
			continue
		}
		for _, c := range apidiff.Changes(old, current[path]).Changes {
			if !tolerated(c) {
				found = append(found, name+": "+c.Message)
			}
		}
	}
	slices.Sort(found)
	return found
}

// newMachinery returns the names that machinery packages export now, and did
// not in the record. A new type stands for its fields and methods. It must be
// called after breaks, which type-checks the record.
func (r *recordedAPI) newMachinery(now []*types.Package) (names []string) {
	for _, p := range now {
		name := strings.TrimPrefix(p.Path(), module+"/")
		if !importable(p.Path()) || r.sources[p.Path()] == nil || slices.Contains(forApplications, name) {
			continue
		}
		for _, c := range apidiff.Changes(r.checked[p.Path()], p).Changes {
			if added, ok := strings.CutSuffix(c.Message, ": added"); ok {
				names = append(names, name+"."+added)
			}
		}
	}
	slices.Sort(names)
	return names
}

// newUnkeyedStructs returns the new structs for applications that a program can
// write without keys. Any struct may gain fields, which would break such a
// literal. It must be called after breaks.
func (r *recordedAPI) newUnkeyedStructs(now []*types.Package) (names []string) {
	for _, p := range now {
		if !slices.Contains(forApplications, strings.TrimPrefix(p.Path(), module+"/")) {
			continue
		}
		old := r.checked[p.Path()]
		for _, name := range p.Scope().Names() {
			isNew := old == nil || old.Scope().Lookup(name) == nil
			if typ, isType := p.Scope().Lookup(name).(*types.TypeName); isType && isNew && unkeyedFields(typ) != nil {
				names = append(names, p.Name()+"."+name)
			}
		}
	}
	return names
}

// unkeyedFields returns the fields of a struct, or nil if another package
// cannot write it without keys.
func unkeyedFields(object types.Object) (names []string) {
	if object == nil || !object.Exported() {
		return nil
	}
	s, ok := object.Type().Underlying().(*types.Struct)
	if !ok {
		return nil
	}
	for field := range s.Fields() {
		if !field.Exported() {
			return nil
		}
		names = append(names, field.Name())
	}
	return names
}

const exportsRecord = "testdata/exports.txt"

var listExports = flag.Bool("exports", false, "with -run GoAPI: rewrite "+exportsRecord)

// checkExports compares the new names of machinery packages with their list.
func checkExports(t *testing.T, names []string) {
	if *listExports {
		writeLines(t, exportsRecord, names)
	}
	listed := without(readLines(t, exportsRecord), []string{""})
	const command = "go test ./internal/compat -run GoAPI -exports"
	if added := without(names, listed); len(added) > 0 {
		t.Errorf("the next release would promise these names of machinery for ever. Unexport them, or return a type from internal/. "+
			"If they must stay, list them with `%s`:\n%s", command, strings.Join(added, "\n"))
	}
	if stale := without(listed, names); len(stale) > 0 {
		t.Errorf("these names are gone or released, so run `%s`:\n%s", command, strings.Join(stale, "\n"))
	}
}

// Goal: a program that compiled against a release compiles against this tree,
// and its constants mean the same. Machinery exports no new name unnoticed.
func TestGoAPI(t *testing.T) {
	testtime.Slow(t, "it checks the types of every release")
	records := map[release]*recordedAPI{}
	var foreign []string
	for _, r := range releases(t) {
		records[r] = parseAPI(t, txtar.Parse(r.text(t, apiRecord)))
		foreign = append(foreign, records[r].foreign()...)
	}
	now := load(t, root, foreign...)
	for r, record := range records {
		if found := record.breaks(t, now); found != nil {
			t.Errorf("these changes break programs of release %s. Add a new name, and keep the old one as a forward marked Deprecated:\n%s",
				r.name(), strings.Join(found, "\n"))
		}
	}
	all := releases(t)
	last := records[all[len(all)-1]]
	if unkeyed := last.newUnkeyedStructs(now); unkeyed != nil {
		t.Errorf("programs may write these new structs without keys, so give each a field `_ struct{}`: %v", unkeyed)
	}
	checkExports(t, last.newMachinery(now))
}

// Goal: each kind of break is found through a record, and additions pass.
func TestGoAPIFindsBreaks(t *testing.T) {
	const before = `package p
		const Code, BytesMax, Half = 1, 2, 0.5
		type hidden struct{ Depth int }
		type Key struct{ ID int; n int }
		type Sink interface{ Put(Key) }
		type List[T any] struct{ hidden }
		func (*List[T]) Add(T)
		func Dial(string) error`
	check := func(source string) *types.Package {
		p, err := parseAPI(t, &txtar.Archive{Files: []txtar.File{{Name: module + "/p", Data: []byte(source)}}}).Import(module + "/p")
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	record := declare([]*types.Package{check(before)})
	for _, c := range []struct{ from, to, want string }{
		{"func Dial", "func Open(); func Dial", "[]"},
		{"1, 2,", "1, 3,", "[]"},
		{"1, 2,", "3, 2,", "Code: value changed"},
		{"Dial", "Connect", "Dial: removed"},
		{"(string)", "(string, int)", "Dial: changed"},
		{"n int", "n []int", "Key: old is comparable"},
		{"Put(Key)", "Put(Key); Close()", "Sink.Close: added"},
		{"Depth int", "Depth uint", "Depth: changed"},
		{"Add(T)", "Push(T)", "Add: removed"},
	} {
		after := check(strings.Replace(before, c.from, c.to, 1))
		if got := fmt.Sprint(parseAPI(t, record).breaks(t, []*types.Package{after})); !strings.Contains(got, c.want) || c.want == "[]" && got != c.want {
			t.Errorf("%s for %s: %s, want %s", c.to, c.from, got, c.want)
		}
	}
}

// Goal: a type may move behind an alias, and must still keep its fields and
// methods.
func TestGoAPIFollowsAliases(t *testing.T) {
	const outer, inner = module + "/p", module + "/internal/q"
	const key = "type Key struct{ ID int }; func (Key) Next() Key"
	for moved, want := range map[string]string{
		key:                                   "[]",
		strings.Replace(key, "ID", "Of", 1):   "[internal/q: Key.ID: removed]",
		strings.Replace(key, "Next", "Up", 1): "[internal/q: Key.Next: removed]",
	} {
		record := parseAPI(t, &txtar.Archive{Files: []txtar.File{{Name: outer, Data: []byte("package p; func First() Key; " + key)}}})
		now := parseAPI(t, &txtar.Archive{Files: []txtar.File{
			{Name: outer, Data: []byte(`package p; import "` + inner + `"; type Key = q.Key; func First() Key`)},
			{Name: inner, Data: []byte("package q; " + moved)},
		}})
		if _, err := now.Import(outer); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(record.breaks(t, []*types.Package{now.checked[outer], now.checked[inner]})); got != want {
			t.Errorf("%s: %s, want %s", moved, got, want)
		}
	}
}

// Goal: a new struct is found if a literal may lack keys, and only then.
func TestGoAPIFindsUnkeyedStructs(t *testing.T) {
	const path = module + "/client"
	const before = "package client; type Options struct{ A int }"
	var records []*recordedAPI
	for _, source := range []string{before, before + "; type (Entry struct{ A int }; Handle struct{ A int; _ struct{} })"} {
		r := parseAPI(t, &txtar.Archive{Files: []txtar.File{{Name: path, Data: []byte(source)}}})
		if _, err := r.Import(path); err != nil {
			t.Fatal(err)
		}
		records = append(records, r)
	}
	if got := records[0].newUnkeyedStructs([]*types.Package{records[1].checked[path]}); fmt.Sprint(got) != "[client.Entry]" {
		t.Error(got)
	}
}

// forApplications are the packages that applications are meant to import.
var forApplications = strings.Fields(`broker broker/brokertest client client/admin client/task client/task/tasktest
	net/msgtrans net/quic net/ws wire wire/api wire/msgtrans`)

// Goal: the comment of every other package warns applications off.
func TestMachinerySaysSo(t *testing.T) {
	pkgs, err := packages.Load(&packages.Config{Mode: packages.NeedName | packages.NeedFiles, Dir: root}, "./...")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range pkgs {
		const warning = "// Applications should not import it: it is machinery of MortarMQ.\n"
		name := strings.TrimPrefix(p.PkgPath, module+"/")
		warns := slices.ContainsFunc(p.GoFiles, func(file string) bool { return strings.Contains(string(read(t, file)), warning) })
		if importable(p.PkgPath) && p.Name != "main" && len(p.GoFiles) > 0 && warns == slices.Contains(forApplications, name) {
			t.Errorf("%s: either list it in forApplications, or let its package comment say\n%s", name, warning)
		}
	}
}
