package envtest_test

import (
	"os"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestEnvtestStartsUsesAndStopsTheStore(t *testing.T) {
	// Earlier releases of envtest pass the peer port 0.
	for name, peerURL := range map[string]string{"DefaultFlags": "", "PeerPortZero": "http://localhost:0"} {
		t.Run(name, func(t *testing.T) {
			environment := envtest.Environment{UseExistingCluster: new(false)}
			environment.ControlPlane.Etcd = &envtest.Etcd{Out: os.Stdout, Err: os.Stderr}
			if peerURL != "" {
				environment.ControlPlane.Etcd.Configure().Set("listen-peer-urls", peerURL)
			}
			// Without a default route, the API server cannot choose an address to advertise.
			flags := environment.ControlPlane.GetAPIServer().Configure()
			flags.Set("advertise-address", "127.0.0.1").Set("endpoint-reconciler-type", "none")
			config, err := environment.Start()
			t.Cleanup(func() { must(t, environment.Stop()) })
			must(t, err)

			api, err := client.New(config, client.Options{})
			must(t, err)
			created := corev1.ConfigMap{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "settings"},
				Data:       map[string]string{"key": "value"},
			}
			must(t, api.Create(t.Context(), &created))
			var read corev1.ConfigMap
			must(t, api.Get(t.Context(), client.ObjectKeyFromObject(&created), &read))
			if read.Data["key"] != "value" || read.ResourceVersion != created.ResourceVersion {
				t.Errorf("created %v, but read %v", created, read)
			}
		})
	}
}
