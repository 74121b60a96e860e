package rest

import (
	"cmp"
	"net/http"
	"strconv"

	"github.com/mortarmq/mortarmq/gateway/internal/service"
)

func (r request) keys() error {
	most, err := strconv.Atoi(cmp.Or(r.query.Get("max"), "20"))
	if err != nil || most < 1 {
		return service.Invalid("max must be a number from 1 to 100")
	}
	keys, err := r.Caller.Keys(r.Context(), r.topic, r.query.Get("group"), most)
	if err != nil {
		return err
	}
	return r.reply(http.StatusOK, keys)
}
