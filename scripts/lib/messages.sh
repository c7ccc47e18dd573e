# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# The messages of all scripts: KEY, English, Portuguese. Both texts have the same %s in the same
# order; tests/scripts/messages.bats checks that, and that no key is missing or unused.

declare -A messages=()

message() {
    case $language in
        pt) messages[$1]=$3 ;;
        *) messages[$1]=$2 ;;
    esac
}

# What is wrong with a command line.
message see_help 'See ./%s --help' 'Veja ./%s --help'
message no_such_option 'unknown option: %s' 'opção desconhecida: %s'
message no_such_verb 'unknown command "%s"; the commands are %s' \
    'comando desconhecido "%s"; os comandos são %s'
message option_needs_value '%s needs a value' '%s precisa de um valor'
message option_needs_number '%s needs a whole number from 1 on, not "%s"' \
    '%s precisa de um número inteiro a partir de 1, não "%s"'
message one_value '%s takes exactly one value; put it in quotes' \
    '%s recebe exatamente um valor; coloque-o entre aspas'
message too_many 'too many arguments for %s' 'argumentos demais para %s'
message wants_name '%s needs the name of one node, such as acceptor1' \
    '%s precisa do nome de um nó, como acceptor1'
message takes_nothing '%s takes no arguments; see ./run.sh --help' \
    '%s não recebe argumentos; veja ./run.sh --help'
message logs_one_name 'logs takes at most one NAME; see ./run.sh --help' \
    'logs recebe no máximo um NOME; veja ./run.sh --help'
message local_only '%s works only with the local cluster; on Kubernetes use kubectl' \
    '%s só funciona com o cluster local; no Kubernetes, use o kubectl'
message bad_target 'unknown target "%s"; use local, k8s or compose' \
    'alvo desconhecido: "%s"; use local, k8s ou compose'
message wrong_role '%s is not a %s; choose one of: %s' '%s não é um %s; escolha um destes: %s'
message no_such_node 'there is no node called %s' 'não existe nenhum nó chamado %s'
message bad_image '"%s" is not valid in the name of an image' \
    '"%s" não é válido no nome de uma imagem'
message bad_minikube '--minikube takes keep, stop or delete, not "%s"' \
    '--minikube recebe keep, stop ou delete, não "%s"'
message bad_version '"%s" is not a minor version such as v1.36' \
    '"%s" não é uma versão como v1.36'
message yes_no_mark ' [y/N] ' ' [s/N] '

# What is missing.
message no_kubectl '%s is missing; ./setup-kubernetes-wsl.sh installs it' \
    'falta o %s; ./setup-kubernetes-wsl.sh o instala'
message no_docker '%s is missing; ./setup-kubernetes-wsl.sh installs it' \
    'falta o %s; ./setup-kubernetes-wsl.sh o instala'
message no_minikube '%s is missing; ./setup-kubernetes-wsl.sh installs it.
  For another cluster use --registry and --overlay.' \
    'falta o %s; ./setup-kubernetes-wsl.sh o instala.
  Para outro cluster, use --registry e --overlay.'
message no_cargo '%s is missing; install Rust from https://rustup.rs' \
    'falta o %s; instale o Rust a partir de https://rustup.rs'
message no_binary 'paxosd was not found; build it with ./run.sh --quick, or set PAXOSD_BIN' \
    'o paxosd não foi encontrado; compile-o com ./run.sh --quick ou defina PAXOSD_BIN'
message no_program 'PAXOSD_BIN is %s, which is not a program' \
    'PAXOSD_BIN é %s, que não é um programa'
message no_target 'no running cluster was found. Start one:
  On this machine   ./run.sh --quick
  On Kubernetes     ./deploy-paxos-k8s.sh
  With Compose      docker compose up -d' \
    'nenhum cluster em execução foi encontrado. Inicie um:
  Nesta máquina     ./run.sh --quick
  No Kubernetes     ./deploy-paxos-k8s.sh
  Com o Compose     docker compose up -d'
message no_namespace 'Kubernetes has no namespace %s, or does not answer.
  To create it: ./deploy-paxos-k8s.sh' \
    'o Kubernetes não tem o namespace %s, ou não responde.
  Para criá-lo: ./deploy-paxos-k8s.sh'
message no_overlay 'there is no overlay at %s' 'não existe overlay em %s'
message nobody_answers 'no node answers (%s): %s' 'nenhum nó responde (%s): %s'
message node_not_there '%s is not running' '%s não está em execução'
message docker_silent 'Docker does not answer: %s
  Start it:              sudo service docker start
  Are you in its group?  groups' \
    'o Docker não responde: %s
  Para iniciá-lo:           sudo service docker start
  Você está no grupo dele?  groups'
message kubernetes_silent 'Kubernetes does not answer: %s' 'o Kubernetes não responde: %s'
message call_refused 'Kubernetes refuses a call: %s' 'o Kubernetes recusa uma chamada: %s'
message other_context 'kubectl talks to "%s", not to minikube.
  For Minikube:         kubectl config use-context minikube
  For another cluster:  use --registry and --overlay' \
    'o kubectl está conectado a "%s", não ao minikube.
  Para o Minikube:     kubectl config use-context minikube
  Para outro cluster:  use --registry e --overlay'

# Targets, roles and states.
message target_local 'local cluster' 'cluster local'
message target_k8s 'Kubernetes' 'Kubernetes'
message target_compose 'Compose' 'Compose'
message role_proposer 'proposer' 'proposer'
message role_acceptor 'acceptor' 'acceptor'
message role_learner 'learner' 'learner'
message role_client 'client' 'cliente'
message state_leader 'leader' 'líder'
message state_follower 'follower' 'seguidor'
message state_electing 'electing' 'em eleição'
message state_voting 'voting' 'votando'
message state_learning 'learning' 'aprendendo'
message state_serving 'serving' 'atendendo'
message state_unhealthy 'unhealthy' 'com falha'
message state_down 'down' 'parado'
message state_no_answer 'no answer' 'sem resposta'
message state_other_cluster 'other cluster' 'outro cluster'
message column_name 'NAME' 'NOME'
message column_role 'ROLE' 'PAPEL'
message column_state 'STATE' 'ESTADO'
message column_slot 'SLOT' 'SLOT'
message column_index 'INDEX' 'ÍNDICE'
message column_trimmed 'TRIMMED' 'APARADO'
message column_in_flight 'IN FLIGHT' 'EM CURSO'
message column_events 'NEWEST EVENTS' 'EVENTOS RECENTES'
message column_monitor 'MONITOR' 'MONITOR'
message headline_leader 'leader: %s' 'líder: %s'
message headline_no_leader 'no leader elected' 'Sistema sem líder eleito'
message headline_votes '%s of %s acceptors vote, %s needed' \
    '%s de %s acceptors votam (mín. %s)'
message headline_well '%s of %s nodes healthy' '%s de %s nós saudáveis'

# Why there is no leader.
message why_quorum 'Only %s of %s acceptors vote; %s are needed. Missing:' \
    'Só %s de %s acceptors votam; são necessários %s. Faltam:'
message why_proposers 'No proposer is running, so none can lead. Missing:' \
    'Nenhum proposer está em execução para liderar. Faltam:'
message why_missing '  %s (%s)' '  %s (%s)'
message why_electing '%s proposers are holding an election.' \
    '%s proposers estão em eleição.'
message why_waiting 'Enough acceptors vote; an election is about to start.' \
    'Há acceptors suficientes votando; uma eleição está para começar.'
message why_reason '  %s: %s' '  %s: %s'
message hint_start '    start it: %s' '    para iniciá-lo: %s'
message hint_more '    more: %s' '    mais detalhes: %s'

# run.sh.
message building 'building the release; ./run.sh --quick builds a slower paxosd sooner' \
    'compilando a release; ./run.sh --quick compila logo um paxosd mais lento'
message building_quickly 'building paxosd as the tests do; the first time takes several minutes' \
    'compilando o paxosd como nos testes; a primeira vez leva vários minutos'
message not_built 'paxosd is not built yet; ./run.sh --quick builds and starts it' \
    'o paxosd ainda não foi compilado; ./run.sh --quick o compila e inicia'
message nothing_runs 'no cluster is running with the data in %s' \
    'nenhum cluster está rodando com os dados em %s'
message last_lines 'The last lines of %s:' 'As últimas linhas de %s:'
message ended_early 'paxosd stopped before the cluster was up' \
    'o paxosd parou antes de o cluster estar no ar'
message starting 'starting' 'iniciando'
message all_serve 'all %s nodes are healthy' 'todos os %s nós estão saudáveis'
message some_wait 'waiting: %s of %s nodes are healthy' \
    'aguardando: %s de %s nós estão saudáveis'
message some_unwell 'the cluster works, but some nodes are not healthy after %s s:' \
    'o cluster funciona, mas alguns nós não estão saudáveis após %s s:'
message no_leader_after 'no leader after %s s' 'nenhum líder após %s s'
message first_not_written 'the first value could not be written' \
    'não foi possível gravar o primeiro valor'
message first_without_index 'the answer to the first value has no index: %s' \
    'a resposta ao primeiro valor não traz índice: %s'
message first_not_read 'the first value could not be read' \
    'não foi possível ler o primeiro valor'
message first_differs 'index %s holds %s instead of the first value' \
    'o índice %s contém %s em vez do primeiro valor'
message first_written 'wrote a first value and read it back: %s' \
    'gravou um primeiro valor e o leu de volta: %s'
message values_kept 'kept the values of the last run; the newest has index %s' \
    'os valores da última execução foram mantidos; o mais recente tem o índice %s'
message runs_already 'the cluster is already running' 'o cluster já está em execução'
message keeps_build 'it keeps its binary; to run another build, use ./run.sh stop first' \
    'ele mantém o binário; para usar outro, execute antes ./run.sh stop'
message no_binary_to_stop 'a cluster may be running, but no paxosd was found to stop it; set PAXOSD_BIN or CARGO_TARGET_DIR' \
    'um cluster pode estar rodando, mas falta um paxosd para pará-lo; defina PAXOSD_BIN ou CARGO_TARGET_DIR'
message interrupted 'interrupted' 'interrompido'
message none_runs 'no cluster is running with the data in %s; ./run.sh starts one' \
    'nenhum cluster está rodando com os dados em %s; ./run.sh inicia um'
message no_file 'there is no file %s' 'não existe o arquivo %s'
message local_next 'The cluster runs in the background. Its data and logs are in %s. Next:' \
    'O cluster roda em segundo plano. Dados e logs ficam em %s. A seguir:'
message local_page '  %s   the cluster in a browser' \
    '  %s   o cluster no navegador'
message local_commands '  paxosd send hello%s
  paxosd read%s
  ./paxos-client.sh     a menu to write and read
  ./monitor.sh          watch the nodes at work
  ./run.sh stop         stop the cluster; its data stays' \
    '  paxosd send hello%s
  paxosd read%s
  ./paxos-client.sh     um menu para gravar e ler
  ./monitor.sh          ver os nós trabalhando
  ./run.sh stop         parar o cluster; os dados ficam'
message namespace_found 'found the namespace %s, so this shows Kubernetes; for this machine: --local' \
    'o namespace %s existe, então isto mostra o Kubernetes; para esta máquina: --local'
message pods_wait 'waiting up to %s s for the pods' 'aguardando os pods por até %s s'
message waiting_leader 'waiting for a leader: %s acceptors vote, %s are needed' \
    'aguardando um líder: %s acceptors votam, são necessários %s'
message no_leader_in_time 'there is no leader; the nodes elect one themselves as soon as they can' \
    'não há líder; os próprios nós elegem um assim que puderem'
message all_scaled_down 'every node is scaled to 0. To start them:
  kubectl scale deployment -n %s --all --replicas=1' \
    'todos os nós estão escalados para 0. Para iniciá-los:
  kubectl scale deployment -n %s --all --replicas=1'
message urls_title 'URLs:' 'URLs:'
message k8s_next '
Next:
  ./paxos-client.sh     write and read
  ./monitor.sh          watch
  If you cannot reach the URLs above:
  kubectl port-forward -n %s service/client1 6001:6001' \
    '
A seguir:
  ./paxos-client.sh     gravar e ler
  ./monitor.sh          observar
  Se você não conseguir acessar as URLs acima:
  kubectl port-forward -n %s service/client1 6001:6001'
message pod_ready 'ready' 'pronto'
message pod_scaled_down 'scaled to 0' 'escalado para 0'
message pod_none 'no pod yet' 'ainda sem pod'
message pods_not_ready 'some pods are not ready' 'alguns pods não estão prontos'
message pods_events '  all events: kubectl get events -n %s --sort-by=.lastTimestamp' \
    '  todos os eventos: kubectl get events -n %s --sort-by=.lastTimestamp'

# deploy-paxos-k8s.sh.
message step_check 'Checking what is needed' 'Verificando os pré-requisitos'
message step_plan 'What will change' 'O que vai mudar'
message step_build 'Preparing the image' 'Preparando a imagem'
message step_apply 'Applying the manifests' 'Aplicando os manifestos'
message step_wait 'Waiting for the pods, up to %s s' 'Aguardando os pods, por até %s s'
message step_members 'Waiting until the file is in force, up to %s s' \
    'Aguardando o arquivo entrar em vigor, por até %s s'
message step_restart 'Restarting the nodes whose settings need it' \
    'Reiniciando os nós cujos parâmetros exigem isso'
message step_remove 'Stopping the removed nodes' 'Parando os nós removidos'
message plan_new '  deploy: %s' '  implantar: %s'
message plan_set '  set %s' '  definir %s'
message plan_add '  add: %s' '  adicionar: %s'
message plan_restart '  restart: %s' '  reiniciar: %s'
message plan_remove '  remove: %s' '  remover: %s'
message plan_same '  the settings and the nodes stay as they are' \
    '  os parâmetros e os nós ficam como estão'
message plan_broken '  replace the running ConfigMap, which has a mistake' \
    '  substituir o ConfigMap em uso, que tem um erro'
message plan_weaken '  stop demanding: %s' '  deixar de exigir: %s'
message plan_demand '  switch on, or demand of all callers: %s' '  ativar, ou exigir de todos: %s'
message plan_publish '  publish ports by: %s' '  publicar portas por: %s'
message plan_no_restart '  no pod restarts' '  nenhum pod reinicia'
message plan_at_once '  they restart at the same time, and nothing is served meanwhile' \
    '  eles reiniciam ao mesmo tempo, e nada é atendido enquanto isso'
message plan_no_leader '  no leader answers, so the restarts do not wait for one' \
    '  nenhum líder responde, então os reinícios não esperam por um'
message plan_away '  wait for: %s
    not ready, or not reached by the leader; --without leaves out a lost node' \
    '  esperar por: %s
    não está pronto, ou o líder não o alcança; --without ignora um nó perdido'
message reason_image '    the image is new' '    a imagem é nova'
message reason_pod '    the pod changes: %s' '    o pod muda: %s'
message reason_settings '    these settings need it: %s' '    estes parâmetros exigem isso: %s'
message reason_stuck '    it is not ready, and gets a new file' \
    '    não está pronto, e recebe um arquivo novo'
message reason_earlier '    an earlier edit waits for it' '    uma edição anterior espera por isso'
message dry_run_ends '
This was a dry run. The cluster and the files are unchanged.' \
    '
Isto foi uma simulação. O cluster e os arquivos não foram alterados.'
message dry_run_needs_minikube 'a dry run does not start Minikube; run "minikube start" first' \
    'uma simulação não inicia o Minikube; execute antes "minikube start"'
message ask_deploy 'Apply this to the cluster "%s"?' 'Aplicar isto ao cluster "%s"?'
message recalled_overlay 'keeping the overlay of this cluster: %s' \
    'mantendo o overlay deste cluster: %s'
message recalled_image 'using %s, from the registry of the cluster "%s"' \
    'usando %s, do registry do cluster "%s"'
message no_record 'the cluster "%s" has no record of its overlay; name it once with --overlay' \
    'o cluster "%s" não tem registro do seu overlay; indique-o uma vez com --overlay'
message no_recorded_overlay 'the overlay of this cluster is missing: %s. Name its directory with --overlay.' \
    'falta o overlay deste cluster: %s. Indique o diretório dele com --overlay.'
message name_a_tag 'not all nodes run these sources, and a build would replace %s. Name the version with --tag.' \
    'nem todos os nós executam este código, e uma construção substituiria %s. Indique a versão com --tag.'
message would_weaken 'the nodes would stop demanding: %s. The cluster was not changed.
  To keep that:    undo the edit, or name the right overlay with --overlay
  If you mean it:  run this again with --overlay %s' \
    'os nós deixariam de exigir: %s. O cluster não foi alterado.
  Para manter isso:   desfaça a edição, ou indique o overlay certo com --overlay
  Se é intencional:   execute de novo com --overlay %s'
message would_publish 'this would publish ports by: %s. The cluster was not changed.
  To keep them closed:  name the right overlay with --overlay
  If you mean it:       run this again with --overlay %s' \
    'isto publicaria portas por: %s. O cluster não foi alterado.
  Para mantê-las fechadas:  indique o overlay certo com --overlay
  Se é intencional:         execute de novo com --overlay %s'
message would_split 'with this change of TLS or tokens, %s could not talk to the other nodes. The cluster was not changed.
  With a short outage:  run this again with --at-once
  Without one:          see docs/operate/kubernetes.md, "Switch them on"' \
    'com esta mudança de TLS ou tokens, %s não conseguiria falar com os outros nós. O cluster não foi alterado.
  Com uma breve interrupção:  execute de novo com --at-once
  Sem interrupção:            veja docs/operate/kubernetes.md, "Switch them on"'
message fixed_port 'the running pod of %s has the variable PORT, and would refuse another port. First deploy without this edit, and without PORT in your overlay. Or accept a short outage with --at-once.' \
    'o pod em execução de %s tem a variável PORT, e recusaria outra porta. Implante primeiro sem esta edição, e sem PORT no seu overlay. Ou aceite uma breve interrupção com --at-once.'
message wrong_port 'the pod of %s has other ports than the file; correct them in the overlay %s, and remove the variable PORT there' \
    'o pod de %s tem portas diferentes das do arquivo; corrija-as no overlay %s, e remova lá a variável PORT'
message no_secret '%s cannot start without the Secret %s; see docs/operate/kubernetes.md, "TLS and tokens"' \
    '%s não inicia sem o Secret %s; veja docs/operate/kubernetes.md, "TLS and tokens"'
message little_pod 'with a full store, %s may need %s of memory, but its pod has %s. Lower keys.max_bytes, or raise the limit in your overlay.' \
    'com o armazenamento cheio, %s pode precisar de %s de memória, mas o pod tem %s. Reduza keys.max_bytes, ou aumente o limite no seu overlay.'
message kept_unlisted 'the kept volumes need nodes that the file lacks: %s. The cluster was not changed.
  To use the data:  list them again, and remove them in a later run
  To delete it:     %s' \
    'os volumes mantidos precisam de nós que faltam no arquivo: %s. O cluster não foi alterado.
  Para usar os dados:  liste-os de novo, e remova-os em outra execução
  Para apagá-los:      %s'
message kept_differ 'the kept volumes were written with another file. Undo the edit, or delete their data:
  %s' \
    'os volumes mantidos foram gravados com outro arquivo. Desfaça a edição, ou apague os dados deles:
  %s'
message old_data_returns 'Minikube has kept the data of deleted claims, and would give it back to: %s. The cluster was not changed.
  To use that data, delete its Released volumes in "kubectl get pv".
  To start empty, run:
  %s' \
    'o Minikube manteve os dados de claims apagados, e os devolveria a: %s. O cluster não foi alterado.
  Para usar esses dados, apague os volumes Released deles em "kubectl get pv".
  Para começar vazio, execute:
  %s'
message unreadable 'with the variables of its pod, %s would not start: %s' \
    'com as variáveis do seu pod, %s não iniciaria: %s'
message kubernetes_refuses 'Kubernetes refuses the Deployments, so the cluster was not changed: %s' \
    'o Kubernetes recusa os Deployments, então o cluster não foi alterado: %s'
message needs_tunnel 'In WSL and on macOS, these addresses may not answer. Then leave this running:
  kubectl port-forward -n %s service/client-services 6001:80
and call %s://localhost:6001.' \
    'No WSL e no macOS, estes endereços podem não responder. Nesse caso, execute:
  kubectl port-forward -n %s service/client-services 6001:80
e chame %s://localhost:6001.'
message nothing_changed 'the cluster was not changed' 'o cluster não foi alterado'
message added_by_hand 'the running ConfigMap has nodes that this script did not deploy: %s. The cluster was not changed.
  To keep them:    fetch the running file, and repeat your edit in it:
    %s
  To remove them:  run this again with %s' \
    'o ConfigMap em uso tem nós que este script não implantou: %s. O cluster não foi alterado.
  Para mantê-los:   baixe o arquivo em uso e repita a sua edição nele:
    %s
  Para removê-los:  execute de novo com %s'
message live_edit 'somebody has edited the ConfigMap, and config/cluster.yaml would undo that: %s. The cluster was not changed.
  To keep the edit:  fetch the running file, and repeat your own changes in it:
    %s
  To undo it:        run this again with --overwrite' \
    'alguém editou o ConfigMap, e config/cluster.yaml desfaria isso: %s. O cluster não foi alterado.
  Para manter a edição:  baixe o arquivo em uso e repita nele as suas alterações:
    %s
  Para desfazê-la:       execute de novo com --overwrite'
message claims_deleted 'these volume claims are being deleted, and their data is gone when their pods end: %s
  To save the data:     take a backup now; see docs/operate/kubernetes.md, "Back up and restore"
  To go on without it:  delete one of their pods at a time, and run ./deploy-paxos-k8s.sh' \
    'estas claims de volume estão sendo apagadas, e os seus dados somem quando os pods terminarem: %s
  Para salvar os dados:  faça um backup agora; veja docs/operate/kubernetes.md, "Back up and restore"
  Para seguir sem eles:  apague um desses pods por vez e execute ./deploy-paxos-k8s.sh'
message plan_empty '  give empty volumes to %s, whose volume claims are gone' \
    '  dar volumes vazios a %s, cujas claims de volume não existem mais'
message edited_meanwhile 'somebody has edited the ConfigMap during this run. Run this again to see the new plan.' \
    'alguém editou o ConfigMap durante esta execução. Execute de novo para ver o novo plano.'
message nodes_changed_meanwhile 'the controller has created or stopped nodes since the plan was made, so this run changed nothing. Run this again.' \
    'o controlador criou ou parou nós depois que o plano foi feito, então esta execução não alterou nada. Execute de novo.'
message kept_stopped 'the overlay or somebody else keeps %s scaled to 0, so its vote is missing. Start it, or run this again with --without %s' \
    'o overlay ou outra pessoa mantém %s com 0 réplicas, então falta o seu voto. Inicie-o, ou execute de novo com --without %s'
message deleted_meanwhile 'somebody has deleted the Deployment %s during this run. Run this again to create it.' \
    'alguém apagou o Deployment %s durante esta execução. Execute de novo para criá-lo.'
message file_refused_by_nodes 'the nodes would refuse this file:
%s' 'os nós recusariam este arquivo:
%s'
message unreadable_objects 'cannot read what kubectl has printed: %s' \
    'não foi possível ler a saída do kubectl: %s'
message planner_ended 'paxosd deploy-steps has ended before the last step. Run this again.' \
    'paxosd deploy-steps terminou antes do último passo. Execute de novo.'
message lease_held 'waiting until this program has finished its change: %s' \
    'esperando até este programa terminar a sua alteração: %s'
message lease_stays_held 'another program is still changing the cluster, so this run changed nothing. Run this again later.' \
    'outro programa ainda está alterando o cluster, então esta execução não alterou nada. Execute de novo mais tarde.'
message no_lease 'the controller cannot be paused, so the cluster was not changed: %s' \
    'não foi possível pausar o controlador, então o cluster não foi alterado: %s'
message lease_lost 'the controller is no longer paused, so this run stops. Run this again. The error was: %s' \
    'o controlador não está mais pausado, então esta execução para. Execute de novo. O erro foi: %s'
message no_controller 'warning: the controller could not be installed or updated, so change the cluster only with this script: %s' \
    'aviso: não foi possível instalar ou atualizar o controlador, então altere o cluster apenas com este script: %s'
message controller_follows 'the controller follows each edit: kubectl edit configmap paxos-config -n %s' \
    'o controlador segue cada edição: kubectl edit configmap paxos-config -n %s'
message controller_silent 'warning: the controller does not report, so it may not follow edits of the ConfigMap. To see why:
  kubectl describe statefulset,pod -n %s -l app=paxos-controller
  kubectl logs -n %s paxos-controller-0' \
    'aviso: o controlador não informa o seu estado, então talvez não siga as edições do ConfigMap. Para ver por quê:
  kubectl describe statefulset,pod -n %s -l app=paxos-controller
  kubectl logs -n %s paxos-controller-0'
message still_in_overlay 'the file no longer lists %s; remove it from the overlay %s too' \
    'o arquivo não lista mais %s; remova-o também do overlay %s'
message old_volume 'the new node %s needs an empty volume, but an old one exists. If "paxosd members" does not list the node, delete it:
  %s' \
    'o novo nó %s precisa de um volume vazio, mas existe um antigo. Se "paxosd members" não lista o nó, apague-o:
  %s'
message no_certificate 'the new node %s needs its certificate in the Secret %s; see docs/operate/kubernetes.md, "Certificates for new nodes"' \
    'o novo nó %s precisa do seu certificado no Secret %s; veja docs/operate/kubernetes.md, "Certificates for new nodes"'
message no_spare 'the cluster will stop serving if one node of these roles fails: %s' \
    'o cluster deixará de atender se falhar um nó destes papéis: %s'
message not_in_pods 'this file cannot work in the pods: %s' 'este arquivo não funciona nos pods: %s'
message move_alone 'change the address of %s in one run, and add or remove nodes in another' \
    'mude o endereço de %s em uma execução, e adicione ou remova nós em outra'
message settings_alone 'these settings need a restart first: change them in one run, and nodes or their ports in another' \
    'estes parâmetros exigem antes um reinício: mude-os em uma execução, e os nós ou as portas deles em outra'
message file_not_taken '%s does not run with the new file. Fix the cause or undo the edit, then run this again.' \
    '%s não está usando o novo arquivo. Corrija a causa ou desfaça a edição, e execute de novo.'
message members_wait 'no leader confirms the members of the file, so no node was removed. Run this again to wait longer.' \
    'nenhum líder confirma os membros do arquivo, então nenhum nó foi removido. Execute de novo para esperar mais.'
message file_in_force 'the nodes have the file, and the leader confirms the members' \
    'os nós têm o arquivo, e o líder confirma os membros'
message volumes_stay '
The cluster no longer needs the volumes of the removed nodes. To delete them:' \
    '
O cluster não precisa mais dos volumes dos nós removidos. Para apagá-los:'
message image_is_current 'the nodes already run %s from these sources' \
    'os nós já executam %s a partir deste código'
message little_memory 'Docker has %s MiB of memory, and the build may need %s GiB' \
    'o Docker tem %s MiB de memória, e a construção pode precisar de %s GiB'
message other_architecture 'this Docker builds for %s, but the machines of the cluster are %s. Run this on such a machine, or build by slow emulation:
  export DOCKER_DEFAULT_PLATFORM=linux/%s' \
    'este Docker constrói para %s, mas as máquinas do cluster são %s. Execute em uma máquina dessas, ou construa por emulação, que é lenta:
  export DOCKER_DEFAULT_PLATFORM=linux/%s'
message mixed_architectures 'the cluster has several CPU types (%s); the pods need the nodeSelector kubernetes.io/arch: %s' \
    'o cluster tem vários tipos de CPU (%s); os pods precisam do nodeSelector kubernetes.io/arch: %s'
message minikube_runs 'Minikube is running' 'o Minikube está em execução'
message minikube_starts 'starting Minikube' 'iniciando o Minikube'
message no_ingress 'the Minikube addon "ingress" could not be enabled; all else works without it' \
    'o addon "ingress" do Minikube não pôde ser habilitado; o resto funciona sem ele'
message no_registry 'without --registry, the machines of the cluster must already have %s' \
    'sem --registry, as máquinas do cluster já precisam ter %s'
message building_image 'building %s; the first time can take 20 minutes' \
    'construindo %s; a primeira vez pode levar 20 minutos'
message pushing 'pushing %s' 'enviando %s'
message loading_image 'loading the image into Minikube' 'carregando a imagem no Minikube'
message not_rendered 'kubectl kustomize fails for %s' 'o kubectl kustomize falha em %s'
message image_not_found 'no container in %s uses an image called paxos-node' \
    'nenhum contêiner em %s usa uma imagem chamada paxos-node'
message not_one_namespace 'the nodes of %s must be in one namespace; set "namespace:" there' \
    'os nós de %s precisam estar em um só namespace; defina "namespace:" lá'
message other_namespace '%s is for the namespace %s, but PAXOS_NAMESPACE is %s.
  Name another overlay with --overlay, or unset the variable.' \
    '%s é para o namespace %s, mas PAXOS_NAMESPACE é %s.
  Indique outro overlay com --overlay, ou remova a variável.'
message name_namespace '
Tell the other scripts where this cluster is:
  export PAXOS_NAMESPACE=%s' \
    '
Diga aos outros scripts onde este cluster está:
  export PAXOS_NAMESPACE=%s'
message open_cluster 'warning: the overlay %s publishes NodePorts, a load balancer or an Ingress, without tokens. Whoever reaches them can read and write everything.
  To publish nothing:  use --overlay production
  To ask for tokens:   see docs/operate/kubernetes.md, "TLS and tokens"' \
    'aviso: o overlay %s publica NodePorts, um balanceador ou um Ingress, sem tokens. Quem os alcança pode ler e gravar tudo.
  Para não publicar nada:  use --overlay production
  Para exigir tokens:      veja docs/operate/kubernetes.md, "TLS and tokens"'
message open_by_default '"%s" is no Minikube, and the default overlay would publish ports without tokens. Nothing was changed.
  To publish nothing:  add --overlay production
  To publish them:     add --overlay %s' \
    '"%s" não é um Minikube, e o overlay padrão publicaria portas sem tokens. Nada foi alterado.
  Para não publicar nada:  acrescente --overlay production
  Para publicá-las:        acrescente --overlay %s'
message claim_keeps_size 'the volume %s keeps its %s, because Kubernetes cannot change it to %s; see docs/operate/kubernetes.md, "Volumes"' \
    'o volume %s mantém seus %s, porque o Kubernetes não consegue mudá-lo para %s; veja docs/operate/kubernetes.md, "Volumes"'
message no_monitors 'the Prometheus Operator is not installed, so metrics and alerts are left out' \
    'o Prometheus Operator não está instalado, então métricas e alertas ficam de fora'
message no_quorum_left 'without %s only %s of %s acceptors are left, and %s are needed' \
    'sem %s restam só %s de %s acceptors, e são necessários %s'
message no_role_left 'without %s there is no %s left' 'sem %s não resta nenhum %s'
message no_room_left 'Every acceptor that is left is needed: while one of them restarts, no value can
be written.' \
    'Todos os acceptors restantes são necessários: enquanto um deles reinicia, nenhum
valor pode ser gravado.'
message renewing 'Updating the running nodes one by one' \
    'Atualizando, um a um, os nós em execução'
message not_back '%s did not come back, so no more nodes restart.' \
    '%s não voltou, então nenhum outro nó reinicia.'
message not_reached 'the leader or another node has no working link with %s, so no more nodes restart.' \
    'o líder ou outro nó não tem uma conexão que funcione com %s, então nenhum outro nó reinicia.'
message leader_lost 'no leader has followed %s, so no more nodes restart.' \
    'nenhum líder sucedeu %s, então nenhum outro nó reinicia.'
message go_back '  To go back:       undo your changes of files and sources, then run
                    ./deploy-paxos-k8s.sh %s' \
    '  Para voltar:      desfaça as mudanças nos arquivos e no código, e execute
                    ./deploy-paxos-k8s.sh %s'
message go_back_quickly '  Only this node:   kubectl rollout undo -n %s deployment/%s' \
    '  Só este nó:       kubectl rollout undo -n %s deployment/%s'
message go_on '  To continue:      fix the cause, then run this again' \
    '  Para continuar:   corrija a causa e execute de novo'
message go_on_without '  If it is lost:    run this again with %s' \
    '  Se foi perdido:   execute de novo com %s'
message others_left 'The nodes that are ready were not updated: each of them may be needed now.
  To continue:             fix the cause, then run this again
  If a node is lost:       run this again with --without NAME
  To restart all at once:  run this again with --at-once' \
    'Os nós prontos não foram atualizados: cada um pode ser necessário agora.
  Para continuar:                corrija a causa e execute de novo
  Se um nó foi perdido:          execute de novo com --without NOME
  Para reiniciar todos de vez:   execute de novo com --at-once'
message deploy_next '
Next:
  ./run.sh              show the leader and all nodes
  ./paxos-client.sh     write and read
  ./monitor.sh          watch' \
    '
A seguir:
  ./run.sh              mostrar o líder e todos os nós
  ./paxos-client.sh     gravar e ler
  ./monitor.sh          observar'

# cleanup-paxos-k8s.sh.
message ask_remove 'Remove the namespace %s from the cluster "%s"?' \
    'Remover o namespace %s do cluster "%s"?'
message shared_namespace 'nothing was removed, because the namespace %s also runs: %s.
  Delete the objects of paxosd there with kubectl.' \
    'nada foi removido, porque o namespace %s também executa: %s.
  Apague lá os objetos do paxosd com o kubectl.'
message removing 'removing what is in %s' 'removendo o conteúdo de %s'
message volumes_are_data 'These volumes hold the data: every value ever written, and no other copy.' \
    'Estes volumes contêm os dados: todos os valores já gravados, sem outra cópia.'
message ask_volumes 'Delete them? This cannot be undone.' \
    'Apagá-los? Isso não pode ser desfeito.'
message volumes_kept 'kept the volumes and the namespace %s; the next deployment uses them again' \
    'os volumes e o namespace %s foram mantidos; a próxima implantação os usa de novo'
message all_gone 'everything was removed' 'tudo foi removido'
message rest_gone 'everything else was removed' 'todo o resto foi removido'
message data_alone 'use only one of --data, --data-of and --keep-data; the first two do not take --minikube' \
    'use só uma de --data, --data-of e --keep-data; as duas primeiras não aceitam --minikube'
message data_in_minikube '--minikube delete would delete the data that --keep-data keeps' \
    '--minikube delete apagaria os dados que --keep-data mantém'
message in_cluster 'namespace %s of the cluster "%s"' 'namespace %s do cluster "%s"'
message volumes_of_nodes 'The nodes of these volumes stop, and lose their data:' \
    'Os nós destes volumes param, e perdem os seus dados:'
message no_such_volume 'no node called "%s" has a volume' 'nenhum nó chamado "%s" tem um volume'
message no_volumes 'no node in the namespace %s has a volume' \
    'nenhum nó no namespace %s tem um volume'
message last_copies 'nothing was deleted: too few other nodes are healthy to replace the data of %s. Repair them first. For a restore, use --data.' \
    'nada foi apagado: há poucos outros nós saudáveis para repor os dados de %s. Repare-os primeiro. Para uma restauração, use --data.'
message data_gone 'The claims are deleted. ./deploy-paxos-k8s.sh starts the nodes of the file again, with new volumes where they lack one. If you have edited the ConfigMap, first make the same edit in config/cluster.yaml.' \
    'Os claims foram apagados. ./deploy-paxos-k8s.sh inicia de novo os nós do arquivo, com volumes novos onde faltam. Se você editou o ConfigMap, faça antes a mesma edição em config/cluster.yaml.'
message ask_controller 'Remove the controller and its record of the deleted volumes?' \
    'Remover o controlador e o registro dele sobre os volumes apagados?'
message controller_not_removed 'the controller could not be removed, so the nodes and their data were left as they are: %s' \
    'não foi possível remover o controlador, então os nós e os dados ficaram como estão: %s'
message controller_object_left 'warning: %s was not deleted: %s' 'aviso: %s não foi apagado: %s'
message data_left 'These volumes still hold data. Delete it in your storage, and then each volume with "kubectl delete pv NAME":' \
    'Estes volumes ainda contêm dados. Apague-os no seu armazenamento, e depois cada volume com "kubectl delete pv NOME":'
message data_would_return 'warning: Minikube gives this data to the next claims of these names. Delete the directories in "minikube ssh", or run "minikube delete".' \
    'aviso: o Minikube entrega estes dados aos próximos claims com estes nomes. Apague os diretórios em "minikube ssh", ou execute "minikube delete".'
message volumes_hidden 'Kubernetes does not list its volumes, so data may be left; "kubectl get pv" shows them' \
    'o Kubernetes não lista os volumes, então podem restar dados; "kubectl get pv" os mostra'
message nothing_there 'there is no namespace %s; nothing to remove' \
    'não existe o namespace %s; nada a remover'
message nothing_removed 'nothing was removed' 'nada foi removido'
message kubernetes_away 'Kubernetes does not answer; nothing was removed' \
    'o Kubernetes não responde; nada foi removido'
message minikube_stopped 'Minikube is not running' 'o Minikube não está em execução'
message ask_stop 'Stop Minikube?' 'Parar o Minikube?'
message ask_delete 'Delete Minikube and everything in it?' 'Excluir o Minikube e tudo o que há nele?'

# setup-kubernetes-wsl.sh.
message linux_only 'this is %s; run the script on Ubuntu, for example in WSL' \
    'isto é %s; execute o script no Ubuntu, por exemplo no WSL'
message apt_only 'this script installs with apt, as on Ubuntu; docs/operate/kubernetes.md lists what to install by hand' \
    'este script instala com apt, como no Ubuntu; docs/pt-BR/guia.md diz o que instalar à mão'
message no_sudo 'install sudo, or run this as root' 'instale o sudo ou execute como root'
message bad_architecture 'there is no Minikube for %s' 'não há Minikube para %s'
message is_wsl 'this is Ubuntu in WSL' 'este é um Ubuntu no WSL'
message is_no_wsl 'this is Linux without WSL' 'este é um Linux sem WSL'
message is_there '%s is already installed: %s' '%s já está instalado: %s'
message installs 'installing %s' 'instalando %s'
message joins_group 'adding %s to the group docker, to use Docker without sudo' \
    'adicionando %s ao grupo docker, para usar o Docker sem sudo'
message wsl_systemd 'enabling systemd in %s, so that Docker starts by itself' \
    'habilitando o systemd em %s, para que o Docker inicie sozinho'
message wsl_by_hand 'add the line systemd=true below [boot] in %s, so that Docker starts by itself' \
    'adicione a linha systemd=true abaixo de [boot] em %s, para que o Docker inicie sozinho'
message docker_later 'Docker could not be started now' 'não foi possível iniciar o Docker agora'
message bad_checksum 'the checksum of %s is wrong; it was not installed' \
    'a soma de verificação de %s está errada; ele não foi instalado'
message was_dry 'This was --dry-run: nothing was changed.' 'Isto foi --dry-run: nada foi alterado.'
message restart_wsl 'Restart WSL now for this to take effect. In PowerShell on Windows:
  wsl --shutdown
Then open the terminal again.' \
    'Reinicie o WSL agora para que isto tenha efeito. No PowerShell do Windows:
  wsl --shutdown
Depois abra o terminal de novo.'
message restart_session 'Log out and in again, so that your new group takes effect.' \
    'Saia da sessão e entre de novo, para que o novo grupo tenha efeito.'
message setup_next '
Next:
  ./deploy-paxos-k8s.sh     starts Minikube, too' \
    '
A seguir:
  ./deploy-paxos-k8s.sh     também inicia o Minikube'

# paxos-client.sh.
message no_client 'the configuration lists no client' 'a configuração não lista nenhum cliente'
message no_proposer 'the configuration lists no proposer' \
    'a configuração não lista nenhum proposer'
message client_title 'Paxos: interactive client (%s)' 'Paxos: cliente interativo (%s)'
message menu '  1  Choose a client (now %s)
  2  Send a value
  3  Read values
  4  See responses
  5  Client status
  6  Leader status
  7  Send directly to a proposer
  8  System status
  q  Quit
' \
    '  1  Selecionar cliente (agora %s)
  2  Enviar valor
  3  Ler valores
  4  Visualizar respostas
  5  Ver status do cliente
  6  Ver status do líder
  7  Enviar diretamente para um proposer
  8  Ver status do sistema
  q  Sair
'
message choice_prompt 'Choice: ' 'Opção: '
message enter_prompt 'Press Enter for the menu. ' 'Pressione Enter para o menu. '
message no_such_choice '"%s" is not on the list' '"%s" não está na lista'
message which 'Which one? Number or name (Enter: %s): ' \
    'Qual? Número ou nome (Enter: %s): '
message client_chosen 'values now go through %s' 'os valores agora passam por %s'
message value_prompt 'Value for %s (an empty line sends nothing): ' \
    'Valor para %s (uma linha vazia não envia nada): '
message nothing_sent 'nothing was sent' 'nada foi enviado'
message written 'written through %s: index %s, slot %s
  request %s' \
    'gravado por %s: índice %s, slot %s
  requisição %s'
message not_written '%s could not write it; nothing was changed. Try again later.' \
    '%s não conseguiu gravar; nada foi alterado. Tente mais tarde.'
message refused '%s refused it; nothing was changed.' '%s recusou; nada foi alterado.'
message doubtful '%s does not know whether the value was written.' \
    '%s não sabe se o valor foi gravado.'
message ask_again 'Send it again with the same key? It is then written only once.' \
    'Enviar de novo com a mesma chave? Assim ele é gravado uma só vez.'
message doubtful_key 'To send it again safely:
  ./paxos-client.sh write VALUE --key %s' \
    'Para enviar de novo com segurança:
  ./paxos-client.sh write VALOR --key %s'
message not_asked '%s did not answer.' '%s não respondeu.'
message not_read '%s could not read.' '%s não conseguiu ler.'
message no_values 'no value has been written yet' 'nenhum valor foi gravado ainda'
message newest_values 'The newest values (up to %s) with their index, read through %s:' \
    'Os valores mais recentes (até %s) com seu índice, lidos por %s:'
message letters '%s letters' '%s letras'
message no_responses '%s has not received any response yet' '%s ainda não recebeu nenhuma resposta'
message newest_responses 'The newest responses (up to %s) to %s:' \
    'As respostas mais recentes (até %s) a %s:'
message response '%s  %s  learned %s by %s' '%s  %s  aprendido %s por %s'
message node_status '%s: %s, %s' '%s: %s, %s'
message opening 'opening %s' 'abrindo %s'
message no_browser 'no browser was found; open this yourself: %s' \
    'nenhum navegador foi encontrado; abra você mesmo: %s'

# monitor.sh.
message monitor_title 'Paxos monitor (%s)' 'Monitor do Paxos (%s)'
message every 'every %s s' 'a cada %s s'
message section_proposer 'PROPOSERS' 'PROPOSERS'
message section_acceptor 'ACCEPTORS' 'ACCEPTORS'
message section_learner 'LEARNERS' 'LEARNERS'
message section_client 'CLIENTS' 'CLIENTES'
message log_elsewhere './run.sh has not started this %s, so its log is elsewhere' \
    './run.sh não iniciou este %s, então o log dele está em outro lugar'
message more_lines 'lines %s-%s of %s; arrows, space and b scroll, q quits' \
    'linhas %s-%s de %s; setas, espaço e b rolam, q sai'
message file_refused 'The nodes keep their last good configuration: %s' \
    'Os nós mantêm a última configuração válida: %s'
message monitor_keys 'q or Ctrl-C quits, r refreshes now' 'q ou Ctrl-C sai, r atualiza agora'

# The controller's report, in monitor.sh and run.sh.
message controller_title 'controller: %s' 'controlador: %s'
message controller_applied 'applied' 'aplicado'
message controller_in_progress 'in progress' 'em andamento'
message controller_waiting 'waiting' 'aguardando'
message controller_rejected 'rejected' 'rejeitado'
message controller_stale 'The controller has not updated this report for more than three minutes, or the clock of this computer is wrong.' \
    'O controlador não atualiza este relatório há mais de três minutos, ou o relógio deste computador está errado.'
message controller_behind 'the controller has not reported on the present file yet' \
    'o controlador ainda não informou sobre o arquivo atual'
message controller_more 'more: %s' 'mais detalhes: %s'

# What --help prints.
message help_run 'Usage: ./run.sh [OPTION]... [COMMAND]

Starts the cluster and shows its state. On this machine it builds paxosd, starts
ten nodes in the background, waits until all are healthy, and writes and reads a
first value. If Kubernetes has the namespace paxos, it waits for the pods there
instead, and writes nothing.

Commands for the cluster on this machine:
  status        show all nodes, who leads and how far they are
  stop          stop the cluster; its data stays for the next start
  kill NAME     kill one node at once, as kill -9 does
  start NAME    start it again with its data
  logs [NAME]   the last lines of a node'\''s log, or of the whole cluster'\''s

Options:
  --quick       use this machine and the build of the tests, which is ready
                sooner and runs slower than the release build
  --k8s         use Kubernetes
  --local       use this machine, even if the namespace paxos exists
  --timeout S   how many seconds to wait on Kubernetes; default 180
  -h, --help    show this text

Environment:
  PAXOSD_BIN       a paxosd to use instead of building one
  PAXOSD_DATA      where the cluster keeps its data; default ./data
  PAXOSD_CONFIG    the configuration; default config/cluster.yaml
  PAXOS_NAMESPACE  the namespace on Kubernetes; default paxos

Example: kill the leader and see another take over.
  ./run.sh
  ./run.sh kill proposer1
  ./run.sh status
  ./run.sh start proposer1

Exit codes are those of paxosd --help: 0 is success, 3 means that there is no
leader or no quorum. On Kubernetes, 1 means that there is a leader but some pods
are not ready. Nodes that are scaled to 0 count as stopped on purpose.' \
    'Uso: ./run.sh [OPÇÃO]... [COMANDO]

Inicia o cluster e mostra o estado dele. Nesta máquina, compila o paxosd, inicia
dez nós em segundo plano, espera até todos estarem saudáveis e grava e lê um
primeiro valor. Se o Kubernetes tem o namespace paxos, espera pelos pods de lá e
não grava nada.

Comandos para o cluster desta máquina:
  status        mostra todos os nós, quem lidera e até onde estão
  stop          para o cluster; os dados ficam para o próximo início
  kill NOME     mata um nó na hora, como faz kill -9
  start NOME    inicia-o de novo com os dados dele
  logs [NOME]   as últimas linhas do log de um nó, ou do cluster inteiro

Opções:
  --quick       usa esta máquina e o binário dos testes, que fica pronto antes
                e roda mais devagar que o da release
  --k8s         usa o Kubernetes
  --local       usa esta máquina, mesmo se o namespace paxos existe
  --timeout S   quantos segundos esperar no Kubernetes; padrão 180
  -h, --help    mostra este texto

Ambiente:
  PAXOSD_BIN       um paxosd a usar em vez de compilar um
  PAXOSD_DATA      onde o cluster guarda os dados; padrão ./data
  PAXOSD_CONFIG    a configuração; padrão config/cluster.yaml
  PAXOS_NAMESPACE  o namespace no Kubernetes; padrão paxos

Exemplo: matar o líder e ver outro assumir.
  ./run.sh
  ./run.sh kill proposer1
  ./run.sh status
  ./run.sh start proposer1

Os códigos de saída são os de paxosd --help: 0 é sucesso, 3 significa que não há
líder ou quórum. No Kubernetes, 1 significa que há um líder, mas alguns pods não
estão prontos. Nós escalados para 0 contam como parados de propósito.'
message help_deploy 'Usage: ./deploy-paxos-k8s.sh [OPTION]...

Runs the cluster of config/cluster.yaml on Kubernetes. Run it again after an
edit: it starts new nodes, updates the others one by one, and then stops removed
nodes. It deletes no volume, and builds the image only if the sources changed.
It also installs the controller, which follows edits of the ConfigMap.
The cluster records its overlay, and its registry with the image there. Later
runs use them as defaults.

  --dry-run         show what would change, and change nothing
  --image NAME      name of the image; default paxos-node
  --tag TAG         its tag; default latest
  --registry HOST   push the image there, as HOST/NAME:TAG. Without it, the
                    image goes into Minikube, which is started if necessary
  --overlay NAME    k8s/overlays/NAME, or a directory; default minikube. The
                    overlay names the namespace. Removing TLS or tokens needs
                    this option, and in one step also --at-once
  --timeout S       how many seconds to wait for a node, and at the end for all;
                    default 180
  --without NAME    do not update this node and do not wait for it, because it
                    is lost; may be given again
  --at-once         restart all nodes at the same time: faster, but the cluster
                    serves nobody meanwhile
  --remove NAME     remove this node, although somebody added it to the running
                    ConfigMap by hand; may be given again
  --overwrite       undo the edits of the ConfigMap that config/cluster.yaml
                    lacks
  --no-controller   do not install the controller; one that exists is updated
  --optimize        build a faster program, in more than twice the time
  --rebuild         build the image although the sources have not changed
  -h, --help        show this text

Examples:
  ./deploy-paxos-k8s.sh
  ./deploy-paxos-k8s.sh --registry registry.example.com/team --tag 0.6.0 \
      --overlay production

Needs docker and kubectl, and minikube unless --registry is given.' \
    'Uso: ./deploy-paxos-k8s.sh [OPÇÃO]...

Executa no Kubernetes o cluster de config/cluster.yaml. Execute de novo após uma
edição: ele inicia os nós novos, atualiza os outros um a um e depois para os
removidos. Não apaga volumes, e só constrói a imagem se o código mudou.
Também instala o controlador, que segue as edições do ConfigMap.
O cluster registra o seu overlay, e o seu registry com a imagem de lá. As
próximas execuções os usam como padrão.

  --dry-run         mostra o que mudaria, e não altera nada
  --image NOME      nome da imagem; padrão paxos-node
  --tag TAG         a tag; padrão latest
  --registry HOST   envia a imagem para lá, como HOST/NOME:TAG. Sem isso, a
                    imagem vai para o Minikube, que é iniciado se necessário
  --overlay NOME    k8s/overlays/NOME, ou um diretório; padrão minikube. O
                    overlay indica o namespace. Remover TLS ou tokens exige
                    esta opção e, em um só passo, também --at-once
  --timeout S       quantos segundos esperar por um nó e, no fim, por todos;
                    padrão 180
  --without NOME    não atualiza este nó nem espera por ele, porque foi perdido;
                    pode ser repetida
  --at-once         reinicia todos os nós ao mesmo tempo: mais rápido, mas o
                    cluster não atende ninguém enquanto isso
  --remove NOME     remove este nó, embora alguém o tenha adicionado à mão ao
                    ConfigMap em uso; pode ser repetida
  --overwrite       desfaz as edições do ConfigMap que faltam em
                    config/cluster.yaml
  --no-controller   não instala o controlador; um que já exista é atualizado
  --optimize        constrói um programa mais rápido, em mais do dobro do tempo
  --rebuild         constrói a imagem mesmo sem mudança no código
  -h, --help        mostra este texto

Exemplos:
  ./deploy-paxos-k8s.sh
  ./deploy-paxos-k8s.sh --registry registry.example.com/team --tag 0.6.0 \
      --overlay production

Precisa de docker e kubectl, e de minikube se não houver --registry.'
message help_cleanup 'Usage: ./cleanup-paxos-k8s.sh [OPTION]...

Removes paxosd from Kubernetes. It asks first, asks again before it deletes the
volumes, which hold the data, and then whether to stop or delete Minikube.

  -y, --yes           do not ask: remove everything, the volumes too; leave
                      Minikube as it is
  --keep-data         keep the volumes, the ConfigMaps and their namespace
  --data              only remove the controller, stop all nodes and delete
                      their data, for a restore
  --data-of NAME      only stop one node and delete its data; may be given again
  --overlay NAME      use the namespace of this overlay; default
                      PAXOS_NAMESPACE, else paxos
  --minikube WHAT     keep, stop or delete Minikube without asking
  -h, --help          show this text

Example:
  ./cleanup-paxos-k8s.sh --yes --keep-data' \
    'Uso: ./cleanup-paxos-k8s.sh [OPÇÃO]...

Remove o paxosd do Kubernetes. Pergunta antes, pergunta de novo antes de apagar
os volumes, que contêm os dados, e depois se deve parar ou excluir o Minikube.

  -y, --yes           não pergunta: remove tudo, os volumes também; deixa o
                      Minikube como está
  --keep-data         mantém os volumes, os ConfigMaps e o namespace deles
  --data              só remove o controlador, para todos os nós e apaga os
                      dados, para restaurar
  --data-of NOME      só para um nó e apaga os dados dele; pode ser repetida
  --overlay NOME      usa o namespace deste overlay; por padrão
                      PAXOS_NAMESPACE, senão paxos
  --minikube O_QUÊ    keep, stop ou delete: mantém, para ou exclui o Minikube
                      sem perguntar
  -h, --help          mostra este texto

Exemplo:
  ./cleanup-paxos-k8s.sh --yes --keep-data'
message help_setup 'Usage: ./setup-kubernetes-wsl.sh [OPTION]...

Installs Docker, Minikube and kubectl on Ubuntu, in WSL or not, adds you to the
group docker, and says whether WSL has to be restarted. It leaves alone what is
already installed.

  --dry-run              print the commands, but run none of them
  --kubectl-version V    minor version of kubectl, such as v1.36; default that
                         of the Kubernetes which Minikube starts
  -h, --help             show this text

Example: what would it do?
  ./setup-kubernetes-wsl.sh --dry-run' \
    'Uso: ./setup-kubernetes-wsl.sh [OPÇÃO]...

Instala Docker, Minikube e kubectl no Ubuntu, no WSL ou não, adiciona você ao
grupo docker e diz se o WSL precisa ser reiniciado. Não altera o que já está
instalado.

  --dry-run              imprime os comandos, mas não executa nenhum
  --kubectl-version V    versão do kubectl, como v1.36; por padrão a do
                         Kubernetes que o Minikube inicia
  -h, --help             mostra este texto

Exemplo: o que ele faria?
  ./setup-kubernetes-wsl.sh --dry-run'
message help_client 'Usage: ./paxos-client.sh [OPTION]... [COMMAND]

Without a command it shows a menu. Options may come before or after the command.

Commands:
  write VALUE           write a value through a client
  direct-write VALUE    write it through a proposer, without a client
  read [--from N] [--limit N] [--stale]
                        values in order, each with its index
  responses             what the client was told about its values
  status [NAME]         all nodes, or the details of one
  open                  URLs; opens the client'\''s state in a browser
  help                  show this text

Options:
  -c, --client NAME     the client to use; default one that is healthy
  -p, --proposer NAME   the proposer of direct-write; default the leader
  --key KEY             write the value only once, however often it is sent with
                        this key
  --target WHERE        local, k8s or compose; default PAXOS_TARGET, else what
                        is running: ./run.sh, the namespace PAXOS_NAMESPACE
                        (paxos), or Compose
  -h, --help            show this text

Examples:
  ./paxos-client.sh write '\''"quotes", spaces and ✓'\'' --key order-1
  ./paxos-client.sh write -- --value-with-dashes --key order-2

Exit codes: 0 done, 1 error, 2 wrong command line, 3 unavailable (nothing was
changed), 4 refused, 5 unknown (it may have been written; sending it again with
the same --key is safe).' \
    'Uso: ./paxos-client.sh [OPÇÃO]... [COMANDO]

Sem comando, mostra um menu. As opções podem vir antes ou depois do comando.

Comandos:
  write VALOR           grava um valor por um cliente
  direct-write VALOR    grava-o por um proposer, sem cliente
  read [--from N] [--limit N] [--stale]
                        valores em ordem, cada um com seu índice
  responses             o que o cliente soube dos valores dele
  status [NOME]         todos os nós, ou os detalhes de um
  open                  URLs; abre o estado do cliente num navegador
  help                  mostra este texto

Opções:
  -c, --client NOME     o cliente a usar; por padrão, um saudável
  -p, --proposer NOME   o proposer de direct-write; por padrão, o líder
  --key CHAVE           grava o valor uma só vez, não importa quantas vezes seja
                        enviado com esta chave
  --target ONDE         local, k8s ou compose; por padrão PAXOS_TARGET, senão o
                        que há: ./run.sh, o namespace PAXOS_NAMESPACE (paxos) ou
                        o Compose
  -h, --help            mostra este texto

Exemplos:
  ./paxos-client.sh write '\''"aspas", espaços e ✓'\'' --key pedido-1
  ./paxos-client.sh write -- --valor-com-hifens --key pedido-2

Códigos de saída: 0 feito, 1 erro, 2 linha de comando errada, 3 indisponível
(nada foi alterado), 4 recusado, 5 desconhecido (pode ter sido gravado; enviar
de novo com a mesma --key é seguro).'
message help_monitor 'Usage: ./monitor.sh [OPTION]...

Watches all nodes: who leads, how each one is, and what each did last.

  -p, --proposers       show only these roles; they can be combined
  -a, --acceptors
  -l, --learners
  -c, --clients
  -i, --interval N      refresh every N seconds; default 3
  -n, --no-follow       print the state once and exit
  -v, --verbose         show everything that a node says about itself
  -k, --kubectl-logs    show the last lines of each node'\''s log
  --target WHERE        local, k8s or compose; default PAXOS_TARGET, else what
                        is running. PAXOS_NAMESPACE names the namespace
  -h, --help            show this text

Examples:
  ./monitor.sh --proposers --interval 5
  ./monitor.sh --acceptors --learners --no-follow
  ./monitor.sh --verbose --kubectl-logs

In a terminal, q or Ctrl-C quits. Times are UTC.' \
    'Uso: ./monitor.sh [OPÇÃO]...

Observa todos os nós: quem lidera, como está cada um e o que fez por último.

  -p, --proposers       mostra só estes papéis; podem ser combinados
  -a, --acceptors
  -l, --learners
  -c, --clients
  -i, --interval N      atualiza a cada N segundos; padrão 3
  -n, --no-follow       imprime o estado uma vez e sai
  -v, --verbose         mostra tudo o que um nó diz de si
  -k, --kubectl-logs    mostra as últimas linhas do log de cada nó
  --target ONDE         local, k8s ou compose; por padrão PAXOS_TARGET, senão o
                        que está em execução. PAXOS_NAMESPACE indica o namespace
  -h, --help            mostra este texto

Exemplos:
  ./monitor.sh --proposers --interval 5
  ./monitor.sh --acceptors --learners --no-follow
  ./monitor.sh --verbose --kubectl-logs

Num terminal, q ou Ctrl-C sai. As horas são UTC.'
