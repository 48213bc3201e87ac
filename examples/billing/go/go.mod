module billing

go 1.27

require (
	github.com/go-zookeeper/zk v1.0.4
	github.com/lib/pq v1.12.3
	quorate/sdk/go v0.0.0
)

replace quorate/sdk/go => ../../../sdk/go
