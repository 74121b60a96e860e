package format

// failedCheck is one of this package's errors together with the check of a
// decoder that failed. errors.Is finds the former.
type failedCheck struct {
	kind  error
	check string
}

func (e *failedCheck) Error() string { return e.kind.Error() + ": " + e.check }
func (e *failedCheck) Unwrap() error { return e.kind }

func failed(kind error, check string) error { return &failedCheck{kind, check} }

// Checks that several decoders have.
const (
	checkReserved = "reserved bytes are not zero"
	checkShort    = "it ends early"
	checkSum      = "the checksum does not match"
)
