// The payment endpoint before the adoption, with go-zookeeper's Lock. A random negative number identifies each grant.
package main

import (
	"database/sql"
	"log"
	"math/rand"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
	_ "github.com/lib/pq"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	must(err)
	conn, _, err := zk.Connect(strings.Split(os.Getenv("QUORATE_SERVER"), ","), 10*time.Second)
	must(err)
	pay := func(order string) {
		lock := zk.NewLock(conn, "/billing/orders/"+order, zk.WorldACL(zk.PermAll))
		must(lock.Lock())
		grant, unpaid := -rand.Int63(), false
		must(db.QueryRow("SELECT claim_order($1, $2)", order, grant).Scan(&unpaid))
		if unpaid {
			_, err := db.Exec("SELECT charge_order($1, $2)", order, grant)
			must(err)
		}
		must(lock.Unlock())
	}
	http.HandleFunc("/livez", func(http.ResponseWriter, *http.Request) {})
	http.HandleFunc("/orders/", func(_ http.ResponseWriter, r *http.Request) { pay(strings.Split(r.URL.Path, "/")[2]) })
	must(http.ListenAndServe(os.Getenv("LISTEN"), nil))
}
