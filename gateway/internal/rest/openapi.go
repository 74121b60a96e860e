package rest

import (
	"cmp"
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/internal/batchitem"
	"github.com/mortarmq/mortarmq/internal/jsontype"
	"github.com/mortarmq/mortarmq/node/access/streamurl"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/endpoint"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// The OpenAPI document is generated. Its paths and parameters come from the
// table of endpoints, and its schemas from the Go types of their bodies, so a
// new route, parameter or field appears automatically. The hand-written notes
// in openapi.notes.json add the rest: descriptions, ranges, headers, and bodies
// that are not structs.
//
//go:embed openapi.notes.json
var openAPINotes []byte

var openAPI = sync.OnceValue(func() []byte {
	var d describer
	if err := json.Unmarshal(openAPINotes, &d); err != nil {
		panic(err) // the notes are embedded, and a test parses them
	}
	text, _ := json.MarshalIndent(d.describe(), "", "  ") // cannot fail: it has only JSON values
	return append(text, '\n')
})

// schemaNames are the types that the document refers to by name.
var schemaNames = map[reflect.Type]string{
	reflect.TypeFor[api.Erasure]():       "Erasure",
	reflect.TypeFor[api.ErasureCounts](): "ErasureCounts",
	reflect.TypeFor[api.ErasureSpec]():   "ErasureSpec",
	reflect.TypeFor[api.Error]():         "Error",
	reflect.TypeFor[api.Header]():        "Header",
	reflect.TypeFor[api.Job]():           "Job",
	reflect.TypeFor[api.Jobs]():          "Jobs",
	reflect.TypeFor[api.JobsChanged]():   "JobsChanged",
	reflect.TypeFor[api.Keys]():          "Keys",
	reflect.TypeFor[api.Pause]():         "Pause",
	reflect.TypeFor[api.Place]():         "Place",
	reflect.TypeFor[api.ScheduleSet]():   "Schedule",
	reflect.TypeFor[api.Step]():          "Step",
	reflect.TypeFor[api.StreamEvent]():   "StreamEvent",
	reflect.TypeFor[api.Declared]():      "Topic",
	reflect.TypeFor[declaredGroup]():     "DeclaredGroup",
	reflect.TypeFor[delivery]():          "Delivery",
	reflect.TypeFor[endedJobs]():         "EndedJobs",
	reflect.TypeFor[batchitem.Item]():    "Message",
	reflect.TypeFor[outcomes]():          "Outcomes",
	reflect.TypeFor[scheduleBody]():      "ScheduleSpec",
}

// sharedSchemas maps types that get no generated schema to the schema that
// stands in for them, which belongs to a larger type or is defined in the
// notes.
var sharedSchemas = map[reflect.Type]string{
	reflect.TypeFor[api.Queue]():    "Topic",
	reflect.TypeFor[api.Schedule](): "Schedule",
	reflect.TypeFor[api.Uint64]():   "Sequence",
}

type object = map[string]any

// describer builds the OpenAPI document. Its exported fields are decoded from
// openapi.notes.json.
type describer struct {
	Document object
	// Parameters and Fields are notes by name. Each applies to every query
	// parameter, or every JSON field, with that name.
	Parameters, Fields object
	Operations         map[string]operationNotes // by action
	Schemas            object

	stale []string // notes that refer to a parameter or field that does not exist
}

type operationNotes struct {
	Summary, Description string
	Parameters           object // by name
	Headers              []any
	Body, Answer         object // merged into the schemas of the request and the response
	Returns              string // the description of the 200 response
	More                 object // merged into the whole operation object
}

// noteOptions adds a note for each job option in joboption.All, both as a JSON
// field and as a query parameter.
func (d *describer) noteOptions() {
	for _, o := range joboption.All {
		schema := object{"description": o.Rule() + "."}
		switch o.Type {
		case joboption.Text:
			schema["maxLength"] = o.Max
		case joboption.Number:
			schema["type"], schema["minimum"], schema["maximum"] = "integer", o.Min, o.Max
		case joboption.Switch:
			schema["type"] = "boolean"
		case joboption.Duration: // a schema cannot express the range of a duration string
		}
		d.Fields["option."+o.Name], d.Parameters[o.Name] = schema, object{"schema": schema}
	}
}

func (d *describer) describe() object {
	d.noteOptions()
	paths, schemas := object{}, object{}
	for _, rt := range routes {
		path := rt.HTTP.Path
		if !rt.HTTP.IsAbsolute() {
			path = topicsPath + "{topic}" + path
		}
		wildcards := []any{}
		for segment := range strings.SplitSeq(path, "/") {
			if strings.HasPrefix(segment, "{") {
				wildcards = append(wildcards, ref("parameters", strings.Trim(segment, "{}")))
			}
		}
		paths[path] = d.merge(paths[path], object{"parameters": wildcards, strings.ToLower(rt.HTTP.Method): d.operation(rt)})
	}
	paths[streamurl.Prefix+"{address}"] = d.signedStream()
	for t, name := range schemaNames {
		schemas[name] = d.structSchema(t)
	}
	return d.merge(d.Document, object{"paths": paths, "components": object{"schemas": d.merge(schemas, d.Schemas)}})
}

// signedStream returns the OpenAPI path item for the signed URLs of streams.
func (d *describer) signedStream() object {
	address := object{"name": "address", "in": "path", "required": true, "schema": object{"type": "string"}}
	return object{"parameters": []any{address}, "get": d.merge(d.operation(route{Endpoint: endpoint.JobStream}), object{
		"operationId": "signed_stream",
		"summary":     "Follow a signed address",
		"description": "The stream for which stream_url has made the address. It needs no token, and allows any origin.",
		"security":    []any{},
	})}
}

func (d *describer) operation(rt route) object {
	notes := d.Operations[rt.Action]
	content := func(t reflect.Type, notes object) object {
		return object{"application/json": object{"schema": d.merge(d.schema(t), notes)}}
	}
	o := object{
		"operationId": rt.Action,
		"summary":     cmp.Or(notes.Summary, rt.About),
		"responses": object{
			"200": object{"description": cmp.Or(notes.Returns, "The answer."), "content": content(cmp.Or(rt.answer, rt.Answer), notes.Answer)},
			"4XX": ref("responses", "Refused"),
			"503": ref("responses", "Unavailable"),
		},
	}
	if notes.Description != "" {
		o["description"] = notes.Description
	}
	if body := cmp.Or(rt.body, rt.Body); body != nil {
		o["requestBody"] = object{"content": content(body, notes.Body)}
	}
	o["parameters"] = slices.Concat(d.parameters(rt.HTTP, notes.Parameters), notes.Headers, []any{ref("parameters", "RejectLineages")})
	o = d.merge(o, notes.More)
	for _, response := range o["responses"].(object) {
		if own := response.(object); own["$ref"] == nil {
			own["headers"] = d.merge(own["headers"], object{api.LineageHeader: ref("headers", "Lineage")})
		}
	}
	return o
}

func (d *describer) parameters(rt endpoint.Route, notes object) (list []any) {
	for _, name := range rt.Params {
		plain := object{"name": name, "in": "query", "schema": object{"type": "string"}}
		list = append(list, d.merge(d.merge(plain, d.Parameters[name]), notes[name]))
	}
	for name := range notes {
		if !slices.Contains(rt.Params, name) {
			d.stale = append(d.stale, "the parameter "+name+" of "+rt.Pattern())
		}
	}
	return list
}

func ref(kind, name string) object { return object{"$ref": "#/components/" + kind + "/" + name} }

func (d *describer) schema(t reflect.Type) object {
	if name := cmp.Or(schemaNames[t], sharedSchemas[t]); name != "" {
		return ref("schemas", name)
	}
	switch kind := t.Kind(); {
	case kind == reflect.Interface, t == reflect.TypeFor[json.RawMessage]():
		return object{}
	case kind == reflect.String, t == reflect.TypeFor[batchitem.Text]():
		return object{"type": "string"}
	case kind == reflect.Bool:
		return object{"type": "boolean"}
	case reflect.Int <= kind && kind <= reflect.Uint64:
		return object{"type": "integer"}
	case kind == reflect.Float64:
		return object{"type": "number"}
	case kind == reflect.Pointer:
		return d.schema(t.Elem())
	case kind == reflect.Slice:
		return object{"type": "array", "items": d.schema(t.Elem())}
	case kind == reflect.Map:
		return object{"type": "object", "additionalProperties": d.schema(t.Elem())}
	case kind == reflect.Struct:
		return d.structSchema(t)
	}
	panic(fmt.Sprint("rest: there is no schema for ", t))
}

// structSchema returns the schema of the struct type t. It marks a field as
// required unless its json tag has an option such as omitempty. For request
// bodies, the notes override that list.
func (d *describer) structSchema(t reflect.Type) object {
	properties := object{}
	var required []string
	for _, f := range jsontype.Members(t) {
		name := f.TagName
		if name == "" || f.Type == reflect.TypeFor[batchitem.Ignored]() {
			continue
		}
		notes := d.Fields[name]
		// A job option has its own note, because another field may have the
		// same JSON name. For example, attempts is also a job's count of
		// attempts.
		if option, _ := reflect.TypeFor[api.Options]().FieldByName(f.Name); option.Tag == f.Tag {
			notes = d.Fields["option."+name]
		}
		properties[name] = d.merge(d.schema(f.Type), notes)
		if len(f.Options) == 0 {
			required = append(required, name)
		}
	}
	if required == nil {
		return object{"type": "object", "properties": properties}
	}
	return object{"type": "object", "properties": properties, "required": required}
}

// merge returns generated with notes applied as a JSON merge patch (RFC 7396),
// in which null removes a member. Notes that contain $ref, oneOf or anyOf
// replace the generated schema completely.
func (d *describer) merge(generated, notes any) object {
	base, _ := generated.(object)
	patch, _ := notes.(object)
	if patch["$ref"] != nil || patch["oneOf"] != nil || patch["anyOf"] != nil {
		return patch
	}
	if fields, ok := base["properties"].(object); ok {
		noted, _ := patch["properties"].(object)
		for name := range noted {
			if fields[name] == nil {
				d.stale = append(d.stale, "the field "+name)
			}
		}
	}

	merged := object{}
	maps.Copy(merged, base)
	for name, value := range patch {
		switch value.(type) {
		case nil:
			delete(merged, name)
		case object:
			merged[name] = d.merge(base[name], value)
		default:
			merged[name] = value
		}
	}
	return merged
}
