package op

import (
	"bytes"

	"github.com/mortarmq/mortarmq/wire"
)

// This file has the fields of the extension that name the job of a Publish.

func (o *Op) hasJobName() bool { return len(o.Name) > 0 && o.Kind == KindPublish }

func (o *Op) nameFieldsSize() int {
	switch {
	case !o.hasJobName():
		return 0
	case o.Replace:
		return 2*fieldFixed + len(o.Name) + 1
	}
	return fieldFixed + len(o.Name)
}

func (o *Op) appendNameFields(b []byte) []byte {
	if !o.hasJobName() {
		return b
	}
	b = append(beginField(b, fieldJobName, len(o.Name)), o.Name...)
	if o.Replace {
		b = append(beginField(b, fieldReplace, 1), 1)
	}
	return b
}

func (o *Op) decodeNameField(tag byte, value []byte) bool {
	if tag == fieldReplace {
		o.Replace = true
		return len(value) == 1 && value[0] == 1 && o.hasJobName()
	}
	o.Name = value
	return o.hasJobName() && len(value) <= wire.MaxJobNameLen && bytes.IndexByte(value, 0) < 0
}
