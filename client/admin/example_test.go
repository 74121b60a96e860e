package admin_test

import (
	"context"
	"fmt"
	"log"

	"github.com/mortarmq/mortarmq/client/admin"
)

// Publish up to 100 dead letters of one group back to their topic.
func Example() {
	a, err := admin.New(admin.Options{Addrs: []string{"127.0.0.1:7190"}})
	if err != nil {
		log.Fatal(err)
	}
	r, err := a.Redrive(context.Background(), "orders", admin.Selection{Group: "billing", Limit: 100})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(r.Redriven)
}
