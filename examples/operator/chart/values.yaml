image: trireme.local/site-operator:1
