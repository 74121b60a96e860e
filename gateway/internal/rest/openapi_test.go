package rest

import (
	"encoding/json"
	"reflect"
	"testing"
)

// Goal: a schema has each key that is written, also where a field has the Go
// name of the embedded struct that it is in.
func TestSchemaHasTheKeysOfJSON(t *testing.T) {
	var written object
	text, _ := json.Marshal(describedGroup{})
	if err := json.Unmarshal(text, &written); err != nil {
		t.Fatal(err)
	}
	d := describer{Schemas: object{}}
	properties := d.structSchema(reflect.TypeFor[describedGroup]())["properties"].(object)
	for key := range written {
		if properties[key] == nil {
			t.Errorf("the schema lacks %q", key)
		}
	}
}
