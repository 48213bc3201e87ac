apiVersion: v2
name: quorate
description: A replicated coordination service for ZooKeeper and etcd clients
type: application
# Both are those of the release that the chart comes with.
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.27.0-0"
keywords: [zookeeper, coordination, locks, leader-election]
