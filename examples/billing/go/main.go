// A billing service: one instance charges every subscriber once a day, and any instance charges an order on request.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/lib/pq"
	quorate "quorate/sdk/go"
)

type service struct {
	db   *sql.DB
	conn *zk.Conn
}

// pay charges an order if it is unpaid. The stop signal cancels ctx, and the driver then cancels the statement.
func (s *service) pay(ctx context.Context, order int64) (charged bool, err error) {
	lock := quorate.NewLock(s.conn, fmt.Sprint("/billing/orders/", order), quorate.WithDeleteWhenIdle())
	err = lock.TryRun(ctx, 20*time.Second, func(ctx context.Context, token int64) error {
		var unpaid bool
		if err := s.db.QueryRowContext(ctx, "SELECT claim_order($1, $2)", order, token).Scan(&unpaid); err != nil || !unpaid {
			return err
		}
		return s.db.QueryRowContext(ctx, "SELECT charge_order($1, $2)", order, token).Scan(&charged)
	})
	return charged, err
}

// bill charges each period's orders until ctx is done. Every instance calls it, and one of them runs each period.
func (s *service) bill(ctx context.Context, interval time.Duration) error {
	job := quorate.NewPeriodicJob(s.conn, "/billing/job", quorate.WithCatchUp(), quorate.WithRetryAfter(time.Second))
	return job.Run(ctx, interval, func(ctx context.Context, run quorate.JobRun) error {
		var orders pq.Int64Array
		if err := s.db.QueryRowContext(ctx, "SELECT ARRAY(SELECT due_orders($1, $2))", run.Token, run.Period).Scan(&orders); err != nil {
			return err
		}
		for _, order := range orders {
			if _, err := s.pay(ctx, order); err != nil {
				return err
			}
		}
		return nil
	})
}

func (s *service) postPayment(w http.ResponseWriter, r *http.Request) {
	order, err := strconv.ParseInt(r.PathValue("order"), 10, 64)
	if err != nil {
		http.Error(w, "the order must be a number", http.StatusBadRequest)
		return
	}
	charged, err := s.pay(r.Context(), order)
	if err != nil {
		slog.Warn("cannot pay", "order", order, "error", err)
		http.Error(w, "the payment is not confirmed: try again", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprintf(w, `{"charged":%t}`, charged)
}

func run() error {
	seconds, err := strconv.Atoi(cmp.Or(os.Getenv("BILLING_INTERVAL_SECONDS"), "86400"))
	if err != nil {
		return fmt.Errorf("BILLING_INTERVAL_SECONDS must be a whole number: %w", err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(10)
	conn, err := quorate.Connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close() // only after the requests and the job have ended

	s := &service{db, conn}
	http.HandleFunc("POST /orders/{order}/pay", s.postPayment)
	http.HandleFunc("GET /livez", func(http.ResponseWriter, *http.Request) {}) // the process exits if the job ends
	server := &http.Server{Addr: os.Getenv("LISTEN"), ReadHeaderTimeout: 10 * time.Second}

	failure := make(chan error, 1)
	go func() {
		defer close(failure)
		if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			failure <- err
			stop()
		}
	}()
	err = s.bill(ctx, time.Duration(seconds)*time.Second)
	return errors.Join(err, server.Shutdown(context.Background()), <-failure)
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}
