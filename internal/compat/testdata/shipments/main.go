// Command shipments is the application of ../orders/shipments.py, in a queue of
// its own. The test builds it with the last release's library.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

const queue = "shipments-go"

type parcel struct{ Shipment int }

var (
	db    *pgxpool.Pool
	pack  = task.Define[parcel, int]("pack", task.Options{Queue: queue})
	ship  = task.Define[parcel, task.None]("ship", task.Options{Queue: queue})
	quote = task.Define[task.None, int]("quote", task.Options{Queue: queue})
)

func (p parcel) notedStep(ctx context.Context, name string) error {
	run, err := task.Step(ctx, name, func(ctx context.Context) (run int, _ error) {
		if err := db.QueryRow(ctx, "INSERT INTO runs (shipment, step) VALUES ($1, $2) RETURNING id", p.Shipment, name).Scan(&run); err != nil {
			return 0, err
		}
		return run, task.Write(ctx, run)
	})
	if err != nil {
		return err
	}
	noted, err := db.Exec(ctx, "UPDATE runs SET returns = returns + 1 WHERE (id, shipment, step) = ($1, $2, $3)", run, p.Shipment, name)
	if err == nil && noted.RowsAffected() != 1 {
		return client.Reject(fmt.Errorf("%s returned %d, which is none of its runs", name, run))
	}
	return err
}

func runShip(ctx context.Context, p parcel) (none task.None, _ error) {
	if err := task.Write(ctx, "begun"); err != nil {
		return none, err
	}
	if err := p.notedStep(ctx, "charge"); err != nil {
		return none, err
	}
	packed, err := pack.Call(ctx, "child", p, task.ChildOptions{})
	if err != nil {
		return none, err
	}
	if err := task.Wait(ctx, "pause", time.Duration(1+p.Shipment%3)*time.Second); err != nil {
		return none, err
	}
	if err := p.notedStep(ctx, "send"); err != nil {
		return none, err
	}
	arrived, _, err := task.WaitForSignal[int](ctx, "arrived", task.SignalOptions{Timeout: 24 * time.Hour})
	if err != nil {
		return none, err
	}
	if packed != p.Shipment || arrived != p.Shipment {
		return none, client.Reject(fmt.Errorf("%d got the result %d and the signal %d", p.Shipment, packed, arrived))
	}
	return none, p.notedStep(ctx, "close")
}

func publish(ctx context.Context, app *task.App, tx pgx.Tx) error {
	overloaded, err := tx.Exec(ctx, "SELECT 1 FROM overloaded WHERE queue = $1", queue)
	if err != nil || overloaded.RowsAffected() > 0 {
		return err
	}
	var p parcel
	if err := tx.QueryRow(ctx, "INSERT INTO shipments (queue) VALUES ($1) RETURNING id", queue).Scan(&p.Shipment); err != nil {
		return err
	}
	opt := task.PublishOptions{Outbox: task.InTx(tx.Exec), Unique: strconv.Itoa(p.Shipment), Key: strconv.Itoa(p.Shipment % 4)}
	_, err = ship.Publish(ctx, app, p, opt)
	return err
}

func main() {
	ctx := context.Background()
	c, err := client.Dial(ctx, client.Options{Addrs: strings.Split(os.Getenv("MORTARMQ_ADDR"), ","), DialTimeout: time.Minute})
	if err != nil {
		log.Fatal(err)
	}
	if db, err = pgxpool.New(ctx, ""); err != nil {
		log.Fatal(err)
	}
	app := task.NewApp(c, task.AppOptions{})
	ship.Handle(app, runShip)
	pack.Handle(app, func(ctx context.Context, p parcel) (int, error) { return p.Shipment, p.notedStep(ctx, "pack") })
	quote.Handle(app, func(context.Context, task.None) (int, error) { return 7, nil })
	if os.Args[1] == "work" {
		log.Fatal(app.Work(ctx, client.WorkerOptions{Slots: 8}))
	}
	for err == nil {
		time.Sleep(100 * time.Millisecond)
		err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return publish(ctx, app, tx) })
	}
	log.Fatal(err)
}
