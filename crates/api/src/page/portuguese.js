// The texts of findings and events in Brazilian Portuguese. The nodes supply the English texts.

/** The maximum number of names that a sentence lists one by one. */
const NAMES_MAX = 6;

/** Formats names as a list, with the conjunction `last` before the final name: "a, b e c". */
function list(names, last = "e") {
    if (names.length < 2) return names.join();
    const isLong = names.length > NAMES_MAX;
    const most = names.slice(0, isLong ? NAMES_MAX - 1 : -1);
    const end = isLong ? `outros ${names.length - most.length}` : names.at(-1);
    return `${most.join(", ")} ${last} ${end}`;
}

/** Chooses the singular or the plural by the number of nodes. */
const fits = (nodes, one, many) => (nodes.length === 1 ? one : many);

const all = (nodes) => list(nodes.map((node) => node.name));

/** Returns the distinct machines of `nodes`. A node without a machine stands for itself. */
const whole = (nodes) => [...new Set(nodes.map((node) => node.machine ?? node.name))];

/** Returns how a command line refers to a node: by name, or by id if its name is unknown. */
const argument = (node) => (node.name.includes(" ") ? node.id : node.name);

const SILENT = ["down", "no answer"];

/**
 * Why `nodes` do not do their part: "a e b não respondem e c não vota". `one` and `many` say what is
 * wrong with those that answer.
 */
function because(nodes, one, many) {
    const clauses = [
        [(state) => SILENT.includes(state), "não responde", "não respondem"],
        [(state) => state === "paused", "está pausado", "estão pausados"],
        [(state) => state === "other cluster", "é de outro cluster", "são de outro cluster"],
        [(state) => ![...SILENT, "paused", "other cluster"].includes(state), one, many],
    ];
    const said = clauses.flatMap(([is, ...forms]) => {
        const its = nodes.filter((node) => is(node.state));
        return its.length > 0 ? [`${all(its)} ${fits(its, ...forms)}`] : [];
    });
    return list(said);
}

/** Returns the advice on how to bring back `nodes`, or one of them: "Inicie a ou b." */
function start(nodes, last = "e") {
    const silent = nodes.filter((node) => [...SILENT, "paused"].includes(node.state));
    if (silent.length === 0) return "Abra os nós para ver os motivos.";
    const are = (state) => silent.every((node) => node.state === state);
    const verb = are("paused") ? "Retome" : are("no answer") ? "Reinicie" : "Inicie";
    return `${verb} ${list(whole(silent), last)}.`;
}

/**
 * For each kind of finding: a function of its nodes and its number that returns what is wrong, and
 * what to do.
 */
export const FINDINGS = {
    no_quorum: (nodes) => [
        `Nada pode ser gravado, porque ${because(nodes, "não vota", "não votam")}.`,
        `${start(nodes, "ou")} Uma gravação precisa do voto da maioria dos acceptors.`,
    ],
    not_formed: (nodes) => nodes.length === 0 ? [
        "O cluster novo ainda não funciona, embora todos os acceptors e learners estejam no ar.",
        "Um proposer precisa alcançar todos eles. Se continuar assim, `paxosd logs` mostra o motivo.",
    ] : [
        `O cluster novo ainda não funciona, porque ${because(nodes, "não vota", "não votam")}.`,
        `${start(nodes)} Na primeira vez, todos os acceptors e learners precisam estar no ar.`,
    ],
    acceptors_lost: (nodes) => [
        `Nada pode ser gravado, e nenhum líder pode ser eleito: ${all(nodes)} ` +
            `${fits(nodes, "perdeu", "perderam")} os dados.`,
        "Se os diretórios antigos ainda existem, ponha-os de volta. Se não, pare todos os nós e " +
            "junte os diretórios que restam em DIR. Então `paxosd recover DIR --name LEARNER` " +
            "começa um cluster novo com os dados deles.",
    ],
    restore_failed: (nodes) => [
        `Uma restauração falhou, e ${all(nodes)} ${fits(nodes, "se recusa", "se recusam")} a formar um cluster vazio.`,
        "Pare os nós e repita a restauração. `paxosd why` diz o que fazer.",
    ],
    users_outdated: (nodes) => [
        `O cluster restaurado não se forma: os dados antigos de ${all(nodes)} têm ` +
            "usuários mais recentes.",
        "Repita a restauração com uma cópia desses dados. `paxosd why` diz o que fazer.",
    ],
    mixed_directories: (nodes) => [
        `Os diretórios de dois clusters estão misturados: ${all(nodes)} ` +
            `${fits(nodes, "tem", "têm")} os dados de outro cluster.`,
        "Ponha os diretórios certos de volta. Depois de uma restauração, pare todos os nós, tire " +
            "os diretórios antigos e inicie todos de novo. `paxosd why` dá os detalhes.",
    ],
    no_proposer: (nodes) => [
        `O cluster está sem líder, porque ${because(nodes, "não atende", "não atendem")}.`,
        start(nodes, "ou"),
    ],
    no_leader: () => [
        "O cluster está sem líder, e nada pode ser gravado.",
        "Aguarde um instante. Se continuar assim, `paxosd logs` mostra o motivo.",
    ],
    journals_full: (nodes) => [
        "As gravações são recusadas: os journals dos acceptors estão cheios.",
        nodes.length > 0 ? start(nodes) : "Aguarde até que os learners estejam em dia.",
    ],
    no_learner: (nodes) => [
        "As gravações não são confirmadas, e nada pode ser lido: " +
            `${because(nodes, "não atende", "não atendem")}.`,
        start(nodes, "ou"),
    ],
    no_client: (nodes) => [
        "Os programas que usam um client não conseguem gravar nem ler: " +
            `${because(nodes, "não atende", "não atendem")}.`,
        start(nodes, "ou"),
    ],
    learner_diverged: (nodes) => [
        `${all(nodes)} parou de atender: os valores diferem dos de outro learner.`,
        "Compare `state_hash` e `keys_hash` em /view-logs dos learners, mova o diretório do que " +
            "está errado para outro lugar e inicie-o de novo. Guarde esse diretório.",
    ],
    no_spare_acceptor: (nodes) => [
        "Se mais um acceptor falhar, nada poderá ser gravado: " +
            `${because(nodes, "não vota", "não votam")}.`,
        start(nodes),
    ],
    no_spare_node: (nodes) => [
        `O cluster deixará de atender se falhar um destes nós: ${all(nodes)}.`,
        "Mantenha pelo menos três acceptors, e dois nós de cada um dos outros papéis.",
    ],
    acceptor_not_voting: (nodes) => [
        `${all(nodes)} não vota. Abra o nó para ver o motivo.`,
        "Se o diretório foi trocado, ponha o certo de volta. Se ele se perdeu, inicie o acceptor " +
            "com um diretório vazio e use `paxosd members replace NOME`. Nunca copie o diretório " +
            "de outro.",
    ],
    cut_off: ([leader, ...others]) => [
        `${leader.name} é o líder e não alcança ${all(others)}.`,
        "Verifique a rede e os firewalls entre eles.",
    ],
    client_cut_off: (nodes) => [
        `${all(nodes)} não ${fits(nodes, "alcança o líder e recusa", "alcançam o líder e recusam")} gravações.`,
        "Verifique a rede e os firewalls entre eles. Até lá, use outros clients.",
    ],
    detour: ([node, ...others]) => [
        `${node.name} só alcança ${all(others)} por meio de outro nó.`,
        "Verifique a rede e os firewalls entre eles.",
    ],
    limit_near: (nodes, value) => [
        `Os programas usam ${value}% das conexões ou das observações de ${all(nodes)}.`,
        "Faça os programas compartilharem conexões e observações, ou aumente os limites.",
    ],
    archive_late: () => [
        "O backup contínuo está atrasado. Uma restauração perderia as escritas mais recentes.",
        "Inicie `paxosd archive run URL`. Se ele já estiver rodando, o log dele mostra a falha.",
    ],
    users_ignored: (nodes) => [
        `${all(nodes)} ${fits(nodes, "ignora", "ignoram")} os usuários do cluster.`,
        "Escreva `users: true` na seção `api:` da configuração desses nós e reinicie-os.",
    ],
    logins_fail: (nodes, value) => [
        `Os logins de um usuário continuam falhando em ${all(nodes)}: ${value} até agora.`,
        "`paxosd why` mostra o usuário. Passe a senha atual para esse programa, ou pare-o.",
    ],
    peer_port_open: (nodes) => [
        `Um usuário pode se passar por um nó na porta de peers de ${all(nodes)} e ter todas as permissões.`,
        "`paxosd why` mostra como fechar essa brecha sem parar o cluster.",
    ],
    node_refused: (nodes) => [
        `${all(nodes)} ${fits(nodes, "recusa", "recusam")} um nó que nenhuma configuração lista.`,
        "`paxosd why` mostra o id. Inclua esse nó no arquivo dos outros, ou pare-o.",
    ],
    credentials_exposed: () => [
        "O disco de um nó removido pode ainda ter credenciais válidas.",
        "`paxosd why` mostra o que substituir.",
    ],
    token_removed: (nodes) => [
        `${all(nodes)}: o arquivo de tokens tem um token que foi removido e não vale mais.`,
        "Copie o arquivo de tokens mais recente para essas máquinas. `paxosd why` diz como desfazer a remoção.",
    ],
    tokens_differ: (nodes) => [
        `${all(nodes)} ${fits(nodes, "tem", "têm")} tokens ou permissões diferentes dos outros nós.`,
        "Copie o arquivo de tokens mais recente para todas as máquinas.",
    ],
    link_down: (nodes) => [
        `Há nós sem ligação com ${all(nodes)}, ou a ligação corrompe dados.`,
        "Verifique a rede e os firewalls entre eles, e dê o mesmo arquivo a todos os nós.",
    ],
    no_spare_machine: (nodes) => [
        `O cluster não sobrevive à perda da máquina de ${all(nodes)}.`,
        "Distribua esses nós por mais máquinas. `paxosd why` dá os detalhes.",
    ],
    member_waits: () => [
        "Uma máquina ainda não iniciou, não vota ou não concluiu uma mudança.",
        "`paxosd why` diz qual é a máquina e o que falta.",
    ],
    edit_waits: (nodes) => [
        `A configuração mudou, mas os membros ainda não: ${all(nodes)}.`,
        "`paxosd why` diz o que falta.",
    ],
    member_unlisted: (nodes) => [
        `${all(nodes)} ${fits(nodes, "ainda é membro, mas não responde e não está",
            "ainda são membros, mas não respondem e não estão")} na configuração.`,
        "Ponha cada um de volta na configuração e inicie-o. Ou remova de vez: " +
            `\`paxosd members remove ${nodes.map(argument).join(" ")}\`.`,
    ],
    machine_down: (nodes) => {
        const machines = whole(nodes);
        return [
            `${list(machines)} ${fits(machines, "está", "estão")} fora do ar.`,
            `Inicie o paxosd em ${list(machines)} ou verifique a rede. \`paxosd why\` dá os detalhes.`,
        ];
    },
    node_down: (nodes) => [`${because(nodes, "não responde", "não respondem")}.`, start(nodes)],
    node_unhealthy: (nodes) => [
        `${all(nodes)} está com problema. Abra o nó para ver o motivo.`,
        `\`paxosd logs ${nodes[0]?.name}\` mostra o que ele fez. Se ele travou, reinicie-o.`,
    ],
    learner_behind: (nodes, value) => [
        `${all(nodes)} está ${value} valores atrás.`,
        "Ele busca sozinho o que falta. Se o número não cair, veja o disco, o processador e a rede.",
    ],
    journals_filling: (nodes, value) => [
        `Os journals dos acceptors estão ${value}% cheios, porque ` +
            `${because(nodes, "está atrasado", "estão atrasados")}. Cheios, eles recusam gravações.`,
        start(nodes),
    ],
    store_full: () => [
        "O armazenamento de chaves está cheio e recusa gravações que não cabem.",
        "Apague chaves ou leases, ou aumente `keys.max_bytes` se houver memória. Veja `paxosd keys usage`.",
    ],
    store_filling: (nodes, value) => [
        `O armazenamento de chaves está ${value}% cheio.`,
        "Apague chaves ou leases, ou aumente `keys.max_bytes` se houver memória. Veja `paxosd keys usage`.",
    ],
    disk_filling: (nodes, value) => [
        `O disco de ${all(nodes)} está ${value}% cheio.`,
        "Discos cheios recusam gravações. Aumente o disco, ou apague outros arquivos.",
    ],
    disk_full: (nodes) => [
        `Disco cheio: ${all(nodes)}. Sem espaço na maioria, gravações de novos dados são recusadas.`,
        "Aumente o disco, ou apague arquivos de outros programas. Nunca apague os arquivos dos nós.",
    ],
    values_lost: (_, value) => [
        `Nenhum learner que responde tem uma cópia íntegra de alguns valores até o índice ${value}.`,
        "`paxosd why` diz quais são e o que fazer. Os outros valores e as chaves funcionam.",
    ],
    files_damaged: (nodes) => [
        `${all(nodes)} encontrou arquivos danificados.`,
        "O nó se repara sozinho. Se isto durar, `paxosd why` diz o que fazer.",
    ],
    writes_wait: (nodes, value) => [
        `Há uma fila de escritas em ${all(nodes)}. As que estão a caminho levam ${value} ms.`,
        "A rede ou os discos não dão conta. Escreva menos, ou use valores menores.",
    ],
    leader_far: (nodes, value) => [
        `O líder ${all(nodes)} está a ${value} ms de um quórum. Outro nó está bem mais perto.`,
        "`paxosd why` mostra o comando que troca o líder.",
    ],
    host_unresolved: (nodes) => [
        `O DNS não resolve o endereço de ${all(nodes)}, ou demora segundos.`,
        "Verifique `host` na configuração, e o DNS. `paxosd why` mostra o nome.",
    ],
    disk_failing: (nodes) => [
        `O disco de ${all(nodes)} falhou em um teste de gravação ou de leitura.`,
        "Verifique o disco e a montagem. `paxosd why` mostra o erro.",
    ],
    no_repair_space: (nodes) => [
        `O disco de ${all(nodes)} está cheio demais para reparar um arquivo danificado.`,
        "Aumente o disco, ou libere espaço. `paxosd why` diz quanto falta.",
    ],
    files_repaired: (nodes, value) => [
        `${all(nodes)} reparou arquivos danificados desde que iniciou: ${value}.`,
        "Se isto acontecer de novo, troque o disco.",
    ],
    learner_outvoted: (nodes) => [
        `${all(nodes)} tinha um estado diferente do da maioria dos learners, e adotou o deles.`,
        "Se uma cópia antiga do diretório de um acceptor foi recolocada, o estado antigo tem " +
            "gravações confirmadas. Senão, teste a memória. `paxosd why` diz onde ele está.",
    ],
    one_copy: (nodes) => [
        `Só o learner ${all(nodes)} conta. As gravações antigas se perdem com o disco dele.`,
        "Rode um learner em outra máquina, e use `paxosd members add NOME`.",
    ],
    learner_not_counted: (nodes) => [
        `Learners que não contam como cópia: ${all(nodes)}.`,
        `\`paxosd members add ${whole(nodes).join(" ")}\` muda isso. ` +
            "Um learner que só atende leituras não precisa contar.",
    ],
    memory_too_small: (nodes, value) => [
        `Com o armazenamento cheio, ${all(nodes)} pode precisar de ${value} MiB de memória, e tem menos.`,
        "Dê mais memória, ou diminua `keys.max_bytes`.",
    ],
    disk_too_small: (nodes, value) => [
        `Com o armazenamento cheio, ${all(nodes)} pode precisar de ${value} MiB de disco, e tem menos.`,
        "Aumente o disco, ou diminua `keys.max_bytes`.",
    ],
    slow_disk: (nodes, value) => [
        `O disco de ${all(nodes)} leva ${value} ms para um sync.`,
        "Cada gravação espera pelos discos da maioria. Descubra o que mais usa este disco, ou use " +
            "um mais rápido.",
    ],
    process_stalls: (nodes, value) => [
        `O processo de ${all(nodes)} fica parado com frequência: seus temporizadores atrasam ${value} ms.`,
        "Aumente ou remova o limite de CPU. Sem limite, procure outros processos ocupados, ou swap.",
    ],
    packet_loss: (nodes, value) => [
        `A rede entre ${all(nodes)} perde até ${value}% dos pacotes.`,
        "Verifique as placas de rede, os cabos e os switches. `paxosd why` diz quais são os enlaces.",
    ],
    other_cluster: (nodes) => [
        `No endereço de ${all(nodes)} responde um nó de outro cluster.`,
        "Corrija o endereço na configuração.",
    ],
    restarts: (nodes, value) => [
        `${all(nodes)} reiniciou ${value} vezes em dez minutos.`,
        "Leia o que ele escreveu antes de terminar: no log, com `journalctl` ou com " +
            "`kubectl logs --previous`.",
    ],
    leader_changes: (_, value) => [
        `O líder mudou ${value} vezes em dez minutos.`,
        "Procure discos lentos, uma rede ruim ou máquinas sem processador livre. `paxosd logs` " +
            "mostra por que cada líder saiu.",
    ],
    config_refused: (nodes) => [
        `${all(nodes)}: a configuração alterada foi recusada, e a anterior continua valendo.`,
        `\`paxosd logs ${nodes[0]?.name}\` diz por quê. Corrija o arquivo ou desfaça a mudança.`,
    ],
    twin: (nodes) => [
        `Um segundo processo se apresenta como ${all(nodes)}. Os outros nós o ignoram.`,
        "`paxosd why` mostra o endereço dele. Se a máquina foi substituída, pare o paxosd nela.",
    ],
    credentials_refused: (nodes) => [
        `${all(nodes)}: um arquivo de tokens, chaves ou certificados foi recusado.`,
        "`paxosd why` diz por quê. Corrija o arquivo: até lá, um token removido pode continuar valendo.",
    ],
    certificate_ends: (nodes, value) => [
        `Um certificado da cadeia de ${all(nodes)} vence em ${value} dias.`,
        "`paxosd why` diz qual é e como substituí-lo. Os nós em execução seguem os arquivos novos.",
    ],
    config_waits: (nodes) => [
        `Há mudanças na configuração que só valem depois de reiniciar ${all(nodes)}.`,
        "Se o controlador do Kubernetes está aplicando a mudança, espere. Senão, reinicie um nó " +
            "de cada vez.",
    ],
    controller_down: (_, value) => [
        `O controlador não está em execução: o último relatório dele tem ${value} minutos.`,
        "O cluster funciona sem ele. `kubectl -n paxos describe pod paxos-controller-0` mostra mais.",
    ],
    controller_rejected: () => [
        "O controlador rejeitou a edição do ConfigMap.",
        "`paxosd why` diz por quê. Corrija o ConfigMap ou desfaça a mudança.",
    ],
    controller_waiting: () => [
        "O controlador não consegue continuar a edição do ConfigMap.",
        "`paxosd why` diz por quê e o que fazer.",
    ],
    controller_working: () => [
        "O controlador está aplicando a edição do ConfigMap.",
        "`paxosd why` mostra o passo atual.",
    ],
    config_differs: (nodes) => [
        `${all(nodes)} ${fits(nodes, "usa", "usam")} um arquivo de configuração diferente.`,
        "Copie o mesmo arquivo para todas as máquinas.",
    ],
    format_held: (nodes, value) => [
        `O formato continua na versão ${value} por causa de ${all(nodes)}.`,
        "O formato só sobe quando todos os nós respondem e o cluster.format_max de cada um permite.",
    ],
    versions_differ: (nodes) => [
        `${all(nodes)} ainda ${fits(nodes, "executa", "executam")} uma versão mais antiga do paxosd.`,
        "Isso é normal durante uma atualização. Termine-a.",
    ],
};

/** For each kind of event: what the node did. Texts with details of their own stay in English. */
export const EVENTS = {
    asks: () => "pergunta aos acceptors se há um líder",
    prepare: ({ ballot }) => `inicia uma eleição com o número de proposta ${ballot}`,
    promised: ({ peer, ballot }) => `${peer} prometeu seguir o número de proposta ${ballot}`,
    elected: ({ ballot }) => `agora é o líder, com o número de proposta ${ballot}`,
    follows: ({ peer, ballot }) => `segue o líder ${peer}, com o número de proposta ${ballot}`,
    "stepped-down": ({ ballot }) => `não lidera mais com o número de proposta ${ballot}`,
    propose: ({ slot }) => `propõe o slot ${slot}`,
    chosen: ({ slot }) => `o slot ${slot} está decidido`,
    refused: ({ ballot }) => `o número de proposta ${ballot} foi recusado`,
    promise: ({ peer, ballot }) => `promete a ${peer} seguir o número de proposta ${ballot}`,
    accept: ({ slot }) => `salvou o slot ${slot} e vota nele`,
    trim: ({ slot }) => `apaga os votos até o slot ${slot}, que os learners já têm`,
    learn: ({ slot }) => `contou os votos da maioria no slot ${slot}`,
    deliver: ({ slot, revision }) =>
        revision ? `entrega o slot ${slot}: altera chaves, revisão ${revision}` : `entrega o slot ${slot}`,
    fetch: ({ slot }) => `busca o slot ${slot} e os seguintes`,
    fill: ({ slot }) => `pede ao líder que resolva o slot ${slot}`,
    session: () => "abriu uma sessão com o cluster",
    "session-evicted": () => "perdeu a sessão e abre outra",
    answer: ({ slot }) => `responde a quem gravou o slot ${slot}`,
    epoch: () => "o cluster está formado",
    joined: ({ peer }) => `${peer} entrou no cluster`,
    restarted: ({ peer }) => `${peer} reiniciou`,
    suspect: ({ peer }) => `${peer} não responde há um momento`,
    dead: ({ peer }) => `${peer} está fora do ar`,
    revived: ({ peer }) => `${peer} voltou a responder`,
    forgotten: ({ peer }) => `${peer} foi esquecido`,
};
