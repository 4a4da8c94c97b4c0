echo "an-example-secret" >client-secret.txt
