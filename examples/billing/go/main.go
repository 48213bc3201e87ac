// A billing service: the leader charges all due orders once per period, and any instance charges one on request.
package main

import (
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
	db       *sql.DB
	conn     *zk.Conn
	election *quorate.Election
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

// lead bills once per period. A new leader first finishes a period that its predecessor has left unfinished.
func (s *service) lead(ctx context.Context, token int64) error {
	job := quorate.NewPeriodicJob(s.conn, "/billing/job", quorate.WithRetryAfter(time.Second))
	return job.Run(ctx, time.Second, func(ctx context.Context, run quorate.JobRun) error {
		var orders pq.Int64Array
		if err := s.db.QueryRowContext(ctx, "SELECT ARRAY(SELECT due_orders($1, $2))", token, run.Period).Scan(&orders); err != nil {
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

func (s *service) getLeader(w http.ResponseWriter, r *http.Request) {
	switch leader, err := s.election.Leader(r.Context()); {
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	case leader == nil:
		http.NotFound(w, r)
	default:
		fmt.Fprint(w, leader.Identity)
	}
}

func (s *service) getLiveness(w http.ResponseWriter, _ *http.Request) {
	if !s.election.IsLive() {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

func run() error {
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
	defer conn.Close() // only after the requests and the leader's work have ended

	s := &service{db, conn, quorate.NewElection(conn, "/billing/leader")}
	http.HandleFunc("POST /orders/{order}/pay", s.postPayment)
	http.HandleFunc("GET /leader", s.getLeader)
	http.HandleFunc("GET /livez", s.getLiveness)
	server := &http.Server{Addr: os.Getenv("LISTEN"), ReadHeaderTimeout: 10 * time.Second}

	failure := make(chan error, 1)
	go func() {
		defer close(failure)
		if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			failure <- err
			stop()
		}
	}()
	err = s.election.Run(ctx, s.lead)
	return errors.Join(err, server.Shutdown(context.Background()), <-failure)
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}
