module quorate/sdk/conformance/drivers

go 1.27

require (
	github.com/go-zookeeper/zk v1.0.4
	quorate/sdk/go v0.0.0
)

replace quorate/sdk/go => ../../go
